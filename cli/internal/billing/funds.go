package billing

import (
	"fmt"
	"io"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// funds returns where a supplier's money is now. It returns nil if the report is about all suppliers.
func supplierFunds(in *frame.Invocation, supplier string) (*joulev1.SupplierFunds, error) {
	if supplier == "" {
		me, err := frame.Call(in, frame.Client.WhoAmI, &joulev1.WhoAmIRequest{})
		if me.GetPerson().GetRole() != "supplier" {
			return nil, err
		}
	}
	funds, err := frame.Call(in, frame.Client.GetSupplierFunds, &joulev1.GetSupplierFundsRequest{Supplier: supplier})
	if frame.ExitCode(err) == frame.ExitForbidden { // a customer may see what a supplier earned from it, and no more
		return nil, nil
	}
	return funds, err
}

func writeFunds(w io.Writer, f *joulev1.SupplierFunds) error {
	if f == nil {
		return nil
	}
	_, err := fmt.Fprintf(w, "\npayable now: %s\nheld:        %s in requested payouts, %s in fines that aren't final, %s not converted yet\nat stake:    %s, and %s unbonding\n",
		render.Amount(render.Joule, f.PayableNj), render.Amount(render.Joule, f.RequestedNj), render.Amount(render.Joule, f.FinedNj), render.Amount(render.USD, f.OwedNusd), render.Amount(render.Joule, f.BondedNj), render.Amount(render.Joule, f.UnbondingNj))
	return err
}
