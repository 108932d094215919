package command

import (
	"fmt"
	"io"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// funds returns where a supplier's money is now. It returns nil if the report is about all suppliers.
func (in *invocation) funds(supplier string) (*joulev1.SupplierFunds, error) {
	if supplier == "" {
		me, err := call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
		if me.GetPerson().GetRole() != "supplier" {
			return nil, err
		}
	}
	funds, err := call(in, Client.GetSupplierFunds, &joulev1.GetSupplierFundsRequest{Supplier: supplier})
	if ExitCode(err) == exitForbidden { // a customer may see what a supplier earned from it, and no more
		return nil, nil
	}
	return funds, err
}

func writeFunds(w io.Writer, f *joulev1.SupplierFunds) error {
	if f == nil {
		return nil
	}
	_, err := fmt.Fprintf(w, "\npayable now: %s\nheld:        %s in requested payouts, %s in fines that aren't final, %s not converted yet\nat stake:    %s, and %s on its way back\n",
		amount(joule, f.PayableNj), amount(joule, f.RequestedNj), amount(joule, f.FinedNj), amount(usd, f.OwedNusd), amount(joule, f.BondedNj), amount(joule, f.UnbondingNj))
	return err
}
