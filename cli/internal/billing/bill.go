package billing

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func billCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "bill", Slow: "adding up the bill", OwnParty: true, Usage: "show a customer's charges per lease, and check them against signed receipts", Args: []string{"CUSTOMER"},
		Description: "With --from and --to, shows the charges of that period, which are final once the period is over. " + frame.PeriodHelp +
			"Example: joule bill acme --job two-suppliers --from 2026-11-01 --to 2026-11-30",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "only leases of the job or run label with this `NAME`, including dispatched and periodic runs"},
			frame.FromFlag("what was charged"), frame.ToFlag(),
			&cli.StringFlag{Name: "after", Value: "0", Usage: "only leases with a larger `NUMBER`"},
			&cli.StringFlag{Name: "limit", Value: "10000", Usage: "at most this `NUMBER` of leases, up to 10000; totals cover only those shown"},
		},
		NotFound: "`joule customer list` lists the customers",
		Run:      bill,
	})
}

func bill(in *frame.Invocation) error {
	from, to, err := in.Period()
	if err != nil {
		return err
	}
	after, limit, err := parsePage(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.GetBill, &joulev1.GetBillRequest{Customer: in.Arg(0), Job: in.CLI.String("job"),
		FromUnixMs: from, ToUnixMs: to, PageSize: uint32(limit), AfterId: after})
	if err != nil {
		return err
	}
	proof, contradiction := proveBill(in, resp, from, to)
	err = in.Result(resp, 0, func(w io.Writer) error {
		if err := WriteBill(w, resp); err != nil {
			return err
		}
		_, err := fmt.Fprintln(w, "proof:", output.Clean(proof))
		return err
	})
	if err != nil {
		return err
	}
	if resp.GetMore() && len(resp.GetLeases()) > 0 {
		if err := in.Incomplete("there are more leases: --after %d shows them; the sums are those of this page", resp.GetLeases()[len(resp.GetLeases())-1].GetId()); err != nil {
			return err
		}
	}
	if err := checkProof(resp); err != nil {
		return err
	}
	return contradiction
}

// checkProof fails for a bill that does not add up.
func checkProof(b *joulev1.GetBillResponse) error {
	p := b.GetProof()
	switch {
	case p == nil:
		return frame.Failf(frame.ExitInternal, "", "bill of %s: the server sent no proof", b.GetCustomer())
	case b.GetChargedNusd() > p.GetRecomputedNusd():
		return frame.Failf(frame.ExitInternal, "`joule lease explain LEASE` shows where", "bill of %s: charged more than usage and prices give", b.GetCustomer())
	case p.GetUsdSum() != 0 || p.GetJouleSum() != 0:
		return frame.Failf(frame.ExitInternal, "`joule audit DIR` on a server's journal shows where", "bill of %s: the balances do not sum to zero", b.GetCustomer())
	}
	return nil
}

// WriteBill prints a bill for people: its leases, the sums per supplier, and the
// server's own check of them.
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
	for _, l := range b.GetLeases() {
		if l.GetState() == "open" {
			open++
		}
		waiting += l.GetUnconvertedNusd()
	}
	if err := billTable(b).Write(w); err != nil {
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
		line := "refunded: " + render.Amount(render.USD, b.GetRefundedNusd())
		if b.GetRefundedNj() != 0 {
			line += " and " + render.Amount(render.Joule, b.GetRefundedNj())
		}
		if _, err := fmt.Fprintf(w, "%s; charged less refunds: %s\n", line, render.Amount(render.USD, b.GetChargedNusd()-b.GetRefundedNusd())); err != nil {
			return err
		}
	}
	if err := writeRemedies(w, b.GetLeases()); err != nil {
		return err
	}
	if err := writeReruns(w, b.GetLeases()); err != nil {
		return err
	}
	if open > 0 {
		if _, err := fmt.Fprintf(w, "still open: %s, charged up to the last record\n", render.Count(open, "lease")); err != nil {
			return err
		}
	}
	if waiting > 0 {
		if _, err := fmt.Fprintf(w, "unconverted: %s charged and not yet paid out\n", render.Amount(render.USD, waiting)); err != nil {
			return err
		}
	}
	return writeProof(w, b)
}

// writeRemedies names the leases for which the customer got a part of a supplier's fine.
func writeRemedies(w io.Writer, leases []*joulev1.Lease) error {
	for _, l := range leases {
		if l.GetRemedyNj() == 0 {
			continue
		}
		line := fmt.Sprintf("refunded: %s for %s, out of a fine of %s", render.Amount(render.Joule, l.GetRemedyNj()), render.LeaseName(l.GetId()), l.GetSupplier())
		if _, err := fmt.Fprintln(w, output.Clean(line)); err != nil {
			return err
		}
	}
	return nil
}

// writeReruns names the leases of batch tasks that had begun before.
func writeReruns(w io.Writer, leases []*joulev1.Lease) error {
	type task struct{ alloc, name string }
	seen := map[task]string{}
	for _, l := range leases {
		seen[task{l.GetAllocId(), l.GetTask()}] = render.LeaseName(l.GetId())
		if alloc := l.GetRerunOfAllocId(); alloc != "" {
			earlier := cmp.Or(seen[task{alloc, l.GetTask()}], "allocation "+alloc)
			if _, err := fmt.Fprintln(w, output.Clean(fmt.Sprintf("ran again: %s repeats %s (%s)", render.LeaseName(l.GetId()), earlier, l.GetJob()))); err != nil {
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
	return render.Amount(render.PayIn(l), l.GetRefunded())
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
			render.USDNumber(s.GetChargedNusd()), render.JouleNumber(s.GetPaidNj()), render.JouleNumber(s.GetFeeNj()))
		leases, wall, cpu = leases+uint64(s.GetLeases()), wall+s.GetWallMs(), cpu+s.GetCpuMs()
	}
	t.Row("(all)", fmt.Sprint(leases), fmt.Sprint(wall), fmt.Sprint(cpu),
		render.USDNumber(b.GetChargedNusd()), render.JouleNumber(b.GetPaidNj()), render.JouleNumber(b.GetFeeNj()))
	return t
}

// writeProof prints what the server re-derived from the journal, and whether
// it agrees.
func writeProof(w io.Writer, b *joulev1.GetBillResponse) error {
	p := b.GetProof()
	verdict := "equal"
	switch d := b.GetChargedNusd() - p.GetRecomputedNusd(); {
	case d > 0:
		verdict = "NOT EQUAL, charged too much by " + render.Amount(render.USD, d)
	case d < 0:
		verdict = "less by " + render.Amount(render.USD, -d) + ", which funds lacked"
	}
	var f output.Fields
	f.Add("server's check: charged", "%s, recomputed from usage and prices %s: %s",
		render.Amount(render.USD, b.GetChargedNusd()), render.Amount(render.USD, p.GetRecomputedNusd()), verdict)
	f.Add("server's check: balances", "sum to %s and %s: %s", render.Amount(render.USD, p.GetUsdSum()), render.Amount(render.Joule, p.GetJouleSum()),
		render.SumsVerdict(p.GetUsdSum(), p.GetJouleSum()))
	f.Add("server's check: digest", "%s over %d journal entries", p.GetDigest(), p.GetEntries())
	return f.Write(w)
}
