package hosts

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/billing"
	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func supplierCommand(b *frame.Builder) *cli.Command {
	return frame.Group("supplier", "manage suppliers, who own hosts",
		b.Command(frame.Leaf{
			Name: "create", Usage: "create a supplier", Args: []string{"NAME"}, Changing: true,
			Description: "Example: joule supplier create west-dc",
			Run: func(in *frame.Invocation) error {
				resp, err := frame.Call(in, frame.Client.CreateSupplier, &joulev1.CreateSupplierRequest{
					Key: in.IdempotencyKey(), Name: in.Arg(0)})
				if err != nil {
					return err
				}
				return in.Done(resp, 0, "supplier %s created: id %d", in.Arg(0), resp.GetSupplierId())
			},
		}),
		b.Command(frame.Leaf{
			Name: "list", Usage: "list suppliers and their balances",
			Run: func(in *frame.Invocation) error { return billing.ListParties(in, "supplier/") },
		}),
		b.Command(frame.Leaf{
			Name: "show", OwnParty: true, Usage: "show a supplier's balance, stake and exposure", Args: []string{"SUPPLIER"},
			Description: "Example: joule supplier show west-dc", NotFound: frame.HintSuppliers, Run: showSupplier,
		}))
}
