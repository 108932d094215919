package billing

import (
	"fmt"
	"io"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/amounts"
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
	if err == nil && f.Dollars != nil {
		err = writeDollars(w, f.Dollars)
	}
	if err == nil && f.PayoutsWait != "" {
		_, err = fmt.Fprintf(w, "waiting:     %s\n", f.PayoutsWait)
	}
	if err != nil || len(f.Holds) == 0 {
		return err
	}
	return writeHolds(w, f)
}

func writeDollars(w io.Writer, d *joulev1.DollarFunds) error {
	_, err := fmt.Fprintf(w, "in USD:      %s for the payable JOULE that you can sell, and %s in requested payouts\nclaim:       %s for %s, including what is held or at stake\n",
		render.Amount(render.USD, amounts.WholeCents(d.PayableNusd)), render.Amount(render.USD, d.RequestedNusd), render.Amount(render.USD, d.ClaimNusd), render.Amount(render.Joule, d.ClaimNj))
	return err
}

// holdsShown is how many of the largest holds the text lists.
const holdsShown = 20

func writeHolds(w io.Writer, f *joulev1.SupplierFunds) error {
	var text strings.Builder
	fmt.Fprintf(&text, "on hold:     %s of the balance, for these earnings less the stake\n", render.Amount(render.Joule, f.HeldNj))
	for _, h := range f.Holds[:min(len(f.Holds), holdsShown)] {
		until := ""
		if h.UntilUnixMs != nil {
			until = " until " + render.Moment(*h.UntilUnixMs)
		}
		fmt.Fprintf(&text, "  %s from %s%s: %s\n", render.Amount(render.Joule, h.AmountNj), h.Customer, until, h.Why)
	}
	if more := len(f.Holds) - holdsShown; more > 0 {
		fmt.Fprintf(&text, "  and %s; --output json lists all\n", render.Count(more, "smaller hold"))
	}
	_, err := io.WriteString(w, text.String())
	return err
}
