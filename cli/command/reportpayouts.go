package command

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
)

func (b *builder) payoutsReport() *cli.Command {
	return b.command(leaf{
		name: "payouts", usage: "list or sum the money that was paid out", run: withCSV(reportPayouts),
		description: "Example: joule report payouts --month 2026-11 --by supplier",
		flags: reportFlags(&cli.StringFlag{Name: "by", Usage: "sum by this `LIST` of day, month, account, customer, supplier; default: list each payout"},
			filterFlag("customer"), filterFlag("supplier")),
	})
}

// payoutRow sums the payouts that have the same labels.
type payoutRow struct {
	Labels map[string]string `json:"by,omitempty"`
	NUSD   int64             `json:"paid_nusd"`
	USD    string            `json:"paid_usd"`
	NJ     int64             `json:"paid_nj"`
	Joule  string            `json:"paid_joule"`

	cells []string // the labels in the order of their columns
}

func (r *payoutRow) add(p *joulev1.Payment) {
	if p.GetCurrency() == usd {
		r.NUSD += p.GetAmount()
	} else {
		r.NJ += p.GetAmount()
	}
	r.USD, r.Joule = usdNumber(r.NUSD), jouleNumber(r.NJ)
}

func reportPayouts(in *invocation) error {
	by := []string{"day", "account", "reference"}
	period, err := in.days()
	if err == nil && in.c.IsSet("by") {
		by, err = in.splitBy("day", "month", "account", "customer", "supplier")
	}
	if err != nil {
		return err
	}
	payouts, err := in.payouts(period)
	if err != nil {
		return err
	}
	rows, total := sumPayouts(payouts, by)
	t := reportTable(by, "USD", "JOULE")
	cells := [][]csvtext.Cell{csvtext.Texts(append(by, "paid_usd", "paid_joule")...)}
	for _, r := range rows {
		t.Row(append(r.cells, r.USD, r.Joule)...)
		cells = append(cells, append(csvtext.Texts(r.cells...), csvtext.Number(r.USD), csvtext.Number(r.Joule)))
	}
	if len(rows) > 0 {
		t.Row(append(totalLabels(len(by)), total.USD, total.Joule)...)
	}
	return in.resultOrCSV(map[string]any{"rows": rows, "total": total}, cells, func(w io.Writer) error { return writeReport(w, "payouts", period, t) })
}

// payouts gets every page.
func (in *invocation) payouts(period days) (all []*joulev1.Payment, err error) {
	req := &joulev1.ListPaymentsRequest{Kind: "payout", FirstDay: period.first(), LastDay: period.last(), Limit: 1000}
	if req.Customer, err = in.filter("customer"); err != nil {
		return nil, err
	}
	if req.Supplier, err = in.filter("supplier"); err != nil {
		return nil, err
	}
	for {
		resp, err := call(in, Client.ListPayments, req)
		if all = append(all, resp.GetPayments()...); !resp.GetMore() || len(resp.GetPayments()) == 0 {
			return all, err
		}
		oldest := all[len(all)-1]
		req.BeforeEntry, req.LastDay = oldest.Entry, dayName(oldest.UnixMs)
	}
}

func sumPayouts(payouts []*joulev1.Payment, by []string) (rows []*payoutRow, total payoutRow) {
	rows, total = []*payoutRow{}, payoutRow{USD: usdNumber(0), Joule: jouleNumber(0)}
	byLabels := map[string]*payoutRow{}
	for _, p := range payouts {
		party, name, _ := strings.Cut(p.Account, "/")
		day := time.UnixMilli(p.UnixMs).UTC()
		labels := map[string]string{"day": day.Format(time.DateOnly), "month": day.Format(monthLayout), "account": p.Account, "reference": p.Ref, party: name}
		row := &payoutRow{Labels: map[string]string{}}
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
