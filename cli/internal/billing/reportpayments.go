package billing

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
)

// paymentsReport is about the money that came in, or that went out.
type paymentsReport struct {
	name, usage string
	out         bool
}

var (
	depositsReport = paymentsReport{"deposits", "report incoming payments, including stakes, net of reversals", false}
	payoutsReport  = paymentsReport{"payouts", "report outgoing payments", true}
)

func paymentsReportCommand(b *frame.Builder, r paymentsReport) *cli.Command {
	return b.Command(frame.Leaf{
		Name: r.name, Usage: r.usage, Run: frame.WithCSV(r.run),
		Description: "Example: joule report " + r.name + " --month 2026-11 --by account",
		Flags: reportFlags(&cli.StringFlag{Name: "by", Usage: "group by this `LIST` of day, month, account, customer, supplier (default: list each payment)"},
			filterFlag("customer"), filterFlag("supplier")),
	})
}

// paymentRow sums the payments that have the same labels.
type paymentRow struct {
	Labels map[string]string `json:"by,omitempty"`
	NUSD   int64             `json:"paid_nusd"`
	USD    string            `json:"paid_usd"`
	NJ     int64             `json:"paid_nj"`
	Joule  string            `json:"paid_joule"`

	cells []string // the labels in the order of their columns
}

func (r *paymentRow) add(p *joulev1.Payment) {
	if p.GetCurrency() == render.USD {
		r.NUSD += p.GetAmount()
	} else {
		r.NJ += p.GetAmount()
	}
	r.USD, r.Joule = render.USDNumber(r.NUSD), render.JouleNumber(r.NJ)
}

func (r paymentsReport) run(in *frame.Invocation) error {
	by := []string{"day", "account", "reference"}
	period, err := readDays(in)
	if err == nil && in.CLI.IsSet("by") {
		by, err = splitBy(in, "day", "month", "account", "customer", "supplier")
	}
	if err != nil {
		return err
	}
	payments, err := r.fetch(in, period)
	if err != nil {
		return err
	}
	rows, total := sumPayments(payments, by)
	t := render.ReportTable(by, "USD", "JOULE")
	cells := [][]csvtext.Cell{csvtext.Texts(append(by, "paid_usd", "paid_joule")...)}
	for _, row := range rows {
		t.Row(append(row.cells, row.USD, row.Joule)...)
		cells = append(cells, append(csvtext.Texts(row.cells...), csvtext.Number(row.USD), csvtext.Number(row.Joule)))
	}
	if len(rows) > 0 {
		t.Row(append(totalLabels(len(by)), total.USD, total.Joule)...)
	}
	return in.ResultOrCSV(map[string]any{"rows": rows, "total": total}, cells, func(w io.Writer) error { return writeReport(w, r.name, period, t) })
}

// fetch gets every page.
func (r paymentsReport) fetch(in *frame.Invocation, period days) (all []*joulev1.Payment, err error) {
	req := &joulev1.ListPaymentsRequest{FirstDay: period.first(), LastDay: period.last(), Limit: 1000}
	if r.out {
		req.Kind = "payout"
	}
	if req.Customer, err = filter(in, "customer"); err != nil {
		return nil, err
	}
	if req.Supplier, err = filter(in, "supplier"); err != nil {
		return nil, err
	}
	for {
		resp, err := frame.Call(in, frame.Client.ListPayments, req)
		all = append(all, resp.GetPayments()...)
		if !resp.GetMore() || len(resp.GetPayments()) == 0 {
			return slices.DeleteFunc(all, func(p *joulev1.Payment) bool { return !r.out && p.Kind == "payout" }), err
		}
		oldest := all[len(all)-1]
		req.BeforeEntry, req.LastDay = oldest.Entry, dayName(oldest.UnixMs)
	}
}

func sumPayments(payments []*joulev1.Payment, by []string) (rows []*paymentRow, total paymentRow) {
	rows, total = []*paymentRow{}, paymentRow{USD: render.USDNumber(0), Joule: render.JouleNumber(0)}
	byLabels := map[string]*paymentRow{}
	for _, p := range payments {
		party, name, _ := strings.Cut(p.Account, "/")
		if party == "stake" {
			party = "supplier"
		}
		day := time.UnixMilli(p.UnixMs).UTC()
		labels := map[string]string{"day": day.Format(time.DateOnly), "month": day.Format(monthLayout), "account": p.Account, "reference": p.Ref, party: name}
		row := &paymentRow{Labels: map[string]string{}}
		for _, column := range by {
			row.Labels[column] = cmp.Or(labels[column], "(others)")
			row.cells = append(row.cells, row.Labels[column])
		}
		key := strings.Join(row.cells, "\x00")
		byLabels[key] = cmp.Or(byLabels[key], row)
		byLabels[key].add(p)
		total.add(p)
	}
	for _, key := range slices.Sorted(maps.Keys(byLabels)) {
		rows = append(rows, byLabels[key])
	}
	return rows, total
}
