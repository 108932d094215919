package command

import (
	"cmp"
	"fmt"
	"io"
	"math"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) bill() *cli.Command {
	return b.command(leaf{
		name: "bill", slow: "adding up the bill", ownParty: true, usage: "show what a customer was charged for its leases, and the proof", args: []string{"CUSTOMER"},
		description: "With --from and --to it is what was charged in that period, and stays so once it is over. " + periodHelp +
			"Example: joule bill acme --job two-suppliers --from 2026-11-01 --to 2026-11-30",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "only leases of this job with its dispatched and periodic runs, or of the runs with this label: `NAME`"},
			fromFlag("what was charged"), toFlag(),
			&cli.StringFlag{Name: "after", Value: "0", Usage: "only leases with a larger `NUMBER`"},
			&cli.StringFlag{Name: "limit", Value: "10000", Usage: "at most this `NUMBER` of leases, up to 10000; sums and proof are of those shown"},
		},
		notFound: "`joule customer list` lists the customers",
		run:      bill,
	})
}

func bill(in *invocation) error {
	from, to, err := in.period()
	if err != nil {
		return err
	}
	after, err := parseUint("--after", in.c.String("after"), 0, math.MaxInt64)
	if err != nil {
		return err
	}
	limit, err := parseUint("--limit", in.c.String("limit"), 1, pageMax)
	if err != nil {
		return err
	}
	resp, err := call(in, Client.GetBill, &joulev1.GetBillRequest{Customer: in.arg(0), Job: in.c.String("job"),
		FromUnixMs: from, ToUnixMs: to, PageSize: uint32(limit), AfterId: after})
	if err != nil {
		return err
	}
	if err := in.result(resp, 0, func(w io.Writer) error { return WriteBill(w, resp) }); err != nil {
		return err
	}
	if resp.GetMore() && len(resp.GetLeases()) > 0 {
		if err := in.cut("there are more leases: --after %d shows them; the sums are those of this page", resp.GetLeases()[len(resp.GetLeases())-1].GetId()); err != nil {
			return err
		}
	}
	return checkProof(resp)
}

// checkProof fails for a bill that does not add up.
func checkProof(b *joulev1.GetBillResponse) error {
	p := b.GetProof()
	switch {
	case p == nil:
		return failed(exitInternal, "", "bill of %s: the server sent no proof", b.GetCustomer())
	case b.GetChargedNusd() > p.GetRecomputedNusd():
		return failed(exitInternal, "`joule lease explain LEASE` shows where", "bill of %s: charged more than usage and prices give", b.GetCustomer())
	case p.GetUsdSum() != 0 || p.GetJouleSum() != 0:
		return failed(exitInternal, "`joule audit DIR` on a server's journal shows where", "bill of %s: the balances do not sum to zero", b.GetCustomer())
	}
	return nil
}

// WriteBill prints a bill for people: its leases, the sums per supplier, the
// proof.
func WriteBill(w io.Writer, b *joulev1.GetBillResponse) error {
	if len(b.GetLeases()) == 0 {
		if _, err := fmt.Fprintf(w, "no leases of %s\n", output.Clean(b.GetCustomer())); err != nil {
			return err
		}
		return writeProof(w, b)
	}
	open := 0
	var waiting int64
	refunds := b.GetRefundedNusd() != 0 || b.GetRefundedNj() != 0
	columns := []output.Column{{Title: "LEASE"}, {Title: "HOST"}, {Title: "SUPPLIER"}, {Title: "CLASS"}, {Title: "WALL MS", Align: output.Right},
		{Title: "CPU MS", Align: output.Right}, {Title: "PRICE USD/H"}, {Title: "CHARGED USD", Align: output.Point},
		{Title: "PAID JOULE", Align: output.Point}, {Title: "RATE", Align: output.Right}}
	if refunds {
		columns = append(columns, output.Column{Title: "REFUNDED"})
	}
	t := output.NewTable(columns...)
	for _, l := range b.GetLeases() {
		t.Row(leaseName(l.GetId()), l.GetHost(), l.GetSupplier(), l.GetClass(),
			fmt.Sprint(l.GetBilled().GetWallMs()), fmt.Sprint(l.GetBilled().GetCpuMs()), prices(l.GetPrices()),
			usdNumber(l.GetChargedNusd()), jouleNumber(l.GetPaidNj()), rateName(l.GetRateId()), refunded(l))
		if l.GetState() == "open" {
			open++
		}
		waiting += l.GetUnconvertedNusd()
	}
	if err := t.Write(w); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	if err := supplierTable(b).Write(w); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	if refunds {
		line := "refunded: " + amount(usd, b.GetRefundedNusd())
		if b.GetRefundedNj() != 0 {
			line += " and " + amount(joule, b.GetRefundedNj())
		}
		if _, err := fmt.Fprintf(w, "%s; charged less refunds: %s\n", line, amount(usd, b.GetChargedNusd()-b.GetRefundedNusd())); err != nil {
			return err
		}
	}
	if err := writeReruns(w, b.GetLeases()); err != nil {
		return err
	}
	if open > 0 {
		if _, err := fmt.Fprintf(w, "still open: %s, charged up to the last record\n", count(open, "lease")); err != nil {
			return err
		}
	}
	if waiting > 0 {
		if _, err := fmt.Fprintf(w, "unconverted: %s charged and not yet paid out\n", amount(usd, waiting)); err != nil {
			return err
		}
	}
	return writeProof(w, b)
}

// writeReruns names the leases of batch tasks that had begun before.
func writeReruns(w io.Writer, leases []*joulev1.Lease) error {
	type task struct{ alloc, name string }
	seen := map[task]string{}
	for _, l := range leases {
		seen[task{l.GetAllocId(), l.GetTask()}] = leaseName(l.GetId())
		if alloc := l.GetRerunOfAllocId(); alloc != "" {
			earlier := cmp.Or(seen[task{alloc, l.GetTask()}], "allocation "+alloc)
			if _, err := fmt.Fprintln(w, output.Clean(fmt.Sprintf("ran again: %s repeats %s (%s)", leaseName(l.GetId()), earlier, l.GetJob()))); err != nil {
				return err
			}
		}
	}
	return nil
}

// refunded is what a lease's customer got back by corrections, "" for nothing.
func refunded(l *joulev1.Lease) string {
	if l.GetRefunded() == 0 {
		return ""
	}
	return amount(payIn(l), l.GetRefunded())
}

func supplierTable(b *joulev1.GetBillResponse) *output.Table {
	t := output.NewTable(output.Column{Title: "SUPPLIER"}, output.Column{Title: "LEASES", Align: output.Right},
		output.Column{Title: "WALL MS", Align: output.Right}, output.Column{Title: "CPU MS", Align: output.Right},
		output.Column{Title: "CHARGED USD", Align: output.Point}, output.Column{Title: "PAID JOULE", Align: output.Point},
		output.Column{Title: "FEE JOULE", Align: output.Point})
	var leases uint64
	var wall, cpu uint64
	for _, s := range b.GetSuppliers() {
		t.Row(s.GetSupplier(), fmt.Sprint(s.GetLeases()), fmt.Sprint(s.GetWallMs()), fmt.Sprint(s.GetCpuMs()),
			usdNumber(s.GetChargedNusd()), jouleNumber(s.GetPaidNj()), jouleNumber(s.GetFeeNj()))
		leases, wall, cpu = leases+uint64(s.GetLeases()), wall+s.GetWallMs(), cpu+s.GetCpuMs()
	}
	t.Row("(all)", fmt.Sprint(leases), fmt.Sprint(wall), fmt.Sprint(cpu),
		usdNumber(b.GetChargedNusd()), jouleNumber(b.GetPaidNj()), jouleNumber(b.GetFeeNj()))
	return t
}

// writeProof prints what the server re-derived from the journal, and whether
// it agrees.
func writeProof(w io.Writer, b *joulev1.GetBillResponse) error {
	p := b.GetProof()
	verdict := "equal"
	switch d := b.GetChargedNusd() - p.GetRecomputedNusd(); {
	case d > 0:
		verdict = "NOT EQUAL, charged too much by " + amount(usd, d)
	case d < 0:
		verdict = "less by " + amount(usd, -d) + ", which funds lacked"
	}
	var f output.Fields
	f.Add("proof: charged", "%s, recomputed from usage and prices %s: %s",
		amount(usd, b.GetChargedNusd()), amount(usd, p.GetRecomputedNusd()), verdict)
	f.Add("proof: balances", "sum to %s and %s: %s", amount(usd, p.GetUsdSum()), amount(joule, p.GetJouleSum()),
		sumsVerdict(p.GetUsdSum(), p.GetJouleSum()))
	f.Add("proof: digest", "%s over %d journal entries", p.GetDigest(), p.GetEntries())
	return f.Write(w)
}

// sumsVerdict says whether all balances sum to zero, as they always must.
func sumsVerdict(usdSum, jouleSum int64) string {
	if usdSum != 0 || jouleSum != 0 {
		return "NOT ZERO"
	}
	return "both zero"
}
