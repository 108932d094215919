package hosts

import (
	"strings"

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
		}),
		b.Command(frame.Leaf{
			Name: "suspend", Usage: "stop a supplier's new leases and payouts, and move its tasks away", Args: []string{"SUPPLIER"}, Changing: true,
			Description: "The supplier keeps its money. Example: joule supplier suspend home-lab --why 'wrong results' --yes",
			Flags:       []cli.Flag{frame.WhyFlag(), frame.YesFlag("confirm the suspension (required)")},
			NotFound:    frame.HintSuppliers, Run: suspendSupplier,
		}),
		b.Command(frame.Leaf{
			Name: "resume", Usage: "end a supplier's suspension", Args: []string{"SUPPLIER"}, Changing: true,
			NotFound: frame.HintSuppliers, Run: resumeSupplier,
		}))
}

func suspendSupplier(in *frame.Invocation) error {
	why, err := in.ConfirmedWhy("the suspension of %s", in.Arg(0))
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SuspendSupplier, &joulev1.SuspendSupplierRequest{Key: in.IdempotencyKey(), Supplier: in.Arg(0), Why: why})
	if err != nil {
		return err
	}
	drained := ""
	if len(resp.DrainedHosts) > 0 {
		drained = "; its tasks are leaving " + strings.Join(resp.DrainedHosts, ", ")
	}
	if err := in.Done(resp, 0, "supplier %s is suspended: it gets no new leases and no payouts%s", in.Arg(0), drained); err != nil {
		return err
	}
	if resp.NomadError != "" {
		return frame.Failf(frame.ExitUnavailable, "repeat the command once Nomad is reachable", "some of its tasks still run: %s", resp.NomadError)
	}
	return nil
}

func resumeSupplier(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ResumeSupplier, &joulev1.ResumeSupplierRequest{Key: in.IdempotencyKey(), Supplier: in.Arg(0)})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "supplier %s is no longer suspended. A host that was drained takes tasks again after `joule host drain HOST --cancel`", in.Arg(0))
}
