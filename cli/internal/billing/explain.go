package billing

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

func explainLease(in *frame.Invocation) error {
	id, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	after, limit, err := parsePage(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ExplainLease, &joulev1.ExplainLeaseRequest{LeaseId: id, AfterSeq: after, PageSize: uint32(limit)})
	if err != nil {
		return err
	}
	if err := in.Result(resp, 0, func(w io.Writer) error { return writeExplanation(w, resp) }); err != nil {
		return err
	}
	if resp.GetMore() && len(resp.GetEntries()) > 0 {
		if err := in.Incomplete("there are more journal entries: --after %d shows them", resp.GetEntries()[len(resp.GetEntries())-1].GetSeq()); err != nil {
			return err
		}
	}
	if verdict, ok := chargeVerdict(resp); !ok {
		return frame.Failf(frame.ExitInternal, "", "charge of %s: %s", render.LeaseName(id), verdict)
	}
	return nil
}

func writeExplanation(w io.Writer, e *joulev1.ExplainLeaseResponse) error {
	l := e.GetLease()
	f := leaseFields(l)
	if u := e.GetGpuUse(); u != nil {
		f.Add("GPUs", "busy for about %d ms, energy %.1f J; not billed", u.GetBusyMs(), float64(u.GetEnergyMj())/1000)
	}
	if err := f.Write(w); err != nil {
		return err
	}
	sections := []struct {
		title string
		write func(io.Writer) error
	}{
		{"COST", func(w io.Writer) error { return writeCost(w, e) }},
		{"CONVERSION", func(w io.Writer) error { return writeConversions(w, e) }},
		{"JOURNAL", func(w io.Writer) error { return writeEntries(w, e.GetEntries()) }},
	}
	for _, s := range sections {
		if _, err := fmt.Fprintf(w, "\n%s\n", s.title); err != nil {
			return err
		}
		if err := s.write(w); err != nil {
			return err
		}
	}
	return nil
}

func leaseFields(l *joulev1.Lease) *output.Fields {
	f := &output.Fields{}
	f.Add("lease", "%s, %s", render.LeaseName(l.GetId()), state(l))
	f.Add("customer", "%s, pays in %s", l.GetCustomer(), strings.TrimPrefix(render.PayIn(l).String(), "CURRENCY_"))
	f.Add("supplier", "%s, host %s, class %s", l.GetSupplier(), l.GetHost(), l.GetClass())
	f.Add("task", "%s, allocation %s, invocation %s", taskName(l), l.GetAllocId(), l.GetInvocation())
	if earlier := l.GetRerunOfAllocId(); earlier != "" {
		f.Add("ran again", "it first started in allocation %s", earlier)
	}
	f.Add("opened", "%s", render.Moment(l.GetOpenedUnixMs()))
	f.Add("closed", "%s", render.Moment(l.GetClosedUnixMs()))
	f.Add("resources", "%s cores, %d MiB, %d GPUs", cores(l.GetResources().GetMilliCores()),
		l.GetResources().GetMemoryMib(), l.GetResources().GetGpus())
	f.Add("prices", "%s (USD per hour)", render.Prices(l.GetPrices()))
	f.Add("usage", "%s", l.GetBilled().Vector())
	if refused := l.GetRefused().Vector(); refused != (dimension.Totals{}) {
		f.Add("refused", "%s, beyond the bounds: %s", refused, strings.Join(l.GetBounds(), ", "))
	} else {
		f.Add("refused", "nothing")
	}
	switch {
	case l.GetLastSeq() == 0:
		f.Add("records", "none yet")
	case len(l.GetQuality()) > 0:
		f.Add("records", "%d, quality: %s", l.GetLastSeq(), strings.Join(l.GetQuality(), ", "))
	default:
		f.Add("records", "%d, all timestamped by the kernel", l.GetLastSeq())
	}
	f.Add("hold", "%s", render.Amount(render.PayIn(l), l.GetHold()))
	if l.GetBudgetNusd() != 0 {
		f.Add("budget", "%s for the whole job", render.Amount(render.USD, l.GetBudgetNusd()))
	}
	if l.GetCapNusdPerHour() != 0 {
		f.Add("cap", "%s an hour, whatever the usage", render.Amount(render.USD, l.GetCapNusdPerHour()))
	}
	if l.GetStandbyCapNusdPerHour() != 0 {
		f.Add("cap on standby", "%s an hour", render.Amount(render.USD, l.GetStandbyCapNusdPerHour()))
	}
	if l.GetRemedyNj() != 0 {
		f.Add("remedy", "%s, refunded out of the supplier's fine", render.Amount(render.Joule, l.GetRemedyNj()))
	}
	if l.GetReportFineId() != 0 {
		f.Add("reported", "see `joule fine show %d`", l.GetReportFineId())
	}
	f.Add("charged", "%s", render.Amount(render.USD, l.GetChargedNusd()))
	f.Add("paid", "%s, after a fee of %s (%s)", render.Amount(render.Joule, l.GetPaidNj()), render.Amount(render.Joule, l.GetFeeNj()), money.FormatPPM(l.GetFeePpm()))
	return f
}

func cores(milli uint32) string {
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%d.%03d", milli/1000, milli%1000), "0"), ".")
}

func writeCost(w io.Writer, e *joulev1.ExplainLeaseResponse) error {
	t := output.NewTable(output.Column{Title: "DIMENSION"}, output.Column{Title: "QUANTITY", Align: output.Right},
		output.Column{Title: "UNIT"}, output.Column{Title: "PRICE NUSD/H", Align: output.Right},
		output.Column{Title: "COST NUSD", Align: output.Point}, output.Column{Title: "ARITHMETIC"})
	for _, c := range e.GetCost() {
		price := fmt.Sprint(c.GetPriceNusdPerHour())
		for _, d := range dimension.Table {
			if d.Unit.Counter && d.Name == strings.TrimPrefix(c.GetDimension(), "standby ") {
				price += "/" + d.Item
			}
		}
		t.Row(c.GetDimension(), fmt.Sprint(c.GetQuantity()), c.GetUnit(), price,
			c.GetNusd(), c.GetArithmetic())
	}
	if err := t.Write(w); err != nil {
		return err
	}
	verdict, _ := chargeVerdict(e)
	_, err := fmt.Fprintf(w, "exact %s nUSD, its floor %s nUSD, charged %d nUSD: %s\n",
		output.Clean(e.GetExactNusd()), output.Clean(e.GetRecomputedNusd()), e.GetLease().GetChargedNusd(), verdict)
	return err
}

// chargeVerdict compares what was charged with what usage and prices give. Less
// is what a hold could not cover; more is never right.
func chargeVerdict(e *joulev1.ExplainLeaseResponse) (verdict string, ok bool) {
	recomputed, err := strconv.ParseInt(e.GetRecomputedNusd(), 10, 64)
	if err != nil {
		return "the server recomputed nothing to compare with", false
	}
	switch d := e.GetLease().GetChargedNusd() - recomputed; {
	case d > 0:
		return fmt.Sprintf("%d nUSD too much", d), false
	case d < 0:
		return fmt.Sprintf("%d nUSD less, which funds lacked", -d), true
	}
	return "equal", true
}

// writeEntries prints the journal's part of an explanation.
func writeEntries(w io.Writer, entries []*joulev1.JournalEntry) error {
	if len(entries) == 0 {
		_, err := fmt.Fprintln(w, "no entries")
		return err
	}
	return entryTable(entries).Write(w)
}

func writeConversions(w io.Writer, e *joulev1.ExplainLeaseResponse) error {
	t := output.NewTable(output.Column{Title: "RATE", Align: output.Right}, output.Column{Title: "USD/JOULE", Align: output.Point},
		output.Column{Title: "CHARGED USD", Align: output.Point}, output.Column{Title: "PAID JOULE", Align: output.Point},
		output.Column{Title: "FEE JOULE", Align: output.Point}, output.Column{Title: "ARITHMETIC"})
	for _, c := range e.GetConversions() {
		t.Row(fmt.Sprint(c.GetRateId()), render.USDNumber(c.GetRateNusdPerJoule()), render.USDNumber(c.GetChargedNusd()),
			render.JouleNumber(c.GetPaidNj()), render.JouleNumber(c.GetFeeNj()), c.GetArithmetic())
	}
	if err := t.Write(w); err != nil {
		return err
	}
	var line string
	switch n := e.GetLease().GetUnconvertedNusd(); {
	case n != 0:
		line = render.Amount(render.USD, n) + " waits for a rate or for treasury JOULE"
	case len(e.GetConversions()) == 0:
		line = "nothing to convert"
	default:
		return nil
	}
	_, err := fmt.Fprintln(w, line)
	return err
}
