package server

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
)

// invoiceJobsMax is how many jobs have lines of their own. The ledger keeps every line for good.
const invoiceJobsMax = 100

// addInvoiceLines sums the month by job. The ledger's own time must be past the month first,
// or a charge that is on its way could still be booked in it. A tick moves an idle ledger there.
func (s *Server) addInvoiceLines(ctx context.Context, cmd *ledger.IssueInvoice) error {
	end := cmd.Month.End()
	if s.node.Status().LedgerTime < end && s.node.Now() >= end {
		if _, err := s.propose(ctx, "", &ledger.Tick{}); err != nil {
			return err
		}
	}
	q := report.Query{First: report.DayOf(cmd.Month.Start()), Last: report.DayOf(end - 1), By: report.ByJob, Top: invoiceJobsMax}
	var ran map[string]period
	err := s.readForIndex(ctx, func(l *ledger.Ledger) error {
		c, ok := l.Customer(cmd.Customer)
		if q.Of.Customer = c.ID; !ok {
			return notFound("customer %q", cmd.Customer)
		}
		if l.Now() < end {
			return invalid("month: %s is not over yet in UTC", cmd.Month)
		}
		ran = correctedLeases(l, c.ID, cmd.Month)
		return nil
	})
	if err != nil {
		return err
	}
	rows, _, err := s.cfg.Reports.Report(ctx, q)
	add := func(lines *[]ledger.InvoiceLine, text string, nusd int64) {
		if nusd > 0 {
			*lines = append(*lines, ledger.InvoiceLine{Text: text, Amount: ledger.NUSD(nusd)})
		}
	}
	for _, row := range rows {
		job, refunded := "job "+row.Job, row.RefundedNUSD+row.RefundedNJValue
		if row.Others {
			job = "other jobs"
		}
		add(&cmd.Charges, "Computing for "+job, row.ChargedNUSD)
		add(&cmd.Charges, "Correction for "+job, -refunded)
		add(&cmd.Refunds, "Refund for "+job+ran[row.Job].chargedIn(), refunded)
	}
	return err
}

// period is when some leases ran.
type period struct{ from, to ledger.Time }

// chargedIn names the period's months, and with them the invoices that a refund reduces.
func (p period) chargedIn() string {
	if p.to == 0 {
		return ""
	}
	month := func(t ledger.Time) string { return time.UnixMilli(int64(t)).UTC().Format(monthLayout) }
	return ", charged in " + strings.Join(slices.Compact([]string{month(p.from), month(p.to)}), " to ")
}

// correctedLeases returns when a customer's leases ran that were corrected in a month: by job, and for all jobs under "".
func correctedLeases(l *ledger.Ledger, customer ledger.CustomerID, month ledger.Month) map[string]period {
	ran := map[string]period{}
	for id := l.CorrectionCount(); id > 0; id-- {
		c, _ := l.Correction(id)
		if c.At < month.Start() {
			break
		}
		v, ok := l.Lease(c.Lease)
		if !ok || v.Customer != customer || c.At >= month.End() {
			continue
		}
		for _, job := range []string{v.Job, ""} {
			p := ran[job]
			ran[job] = period{min(cmp.Or(p.from, v.Opened), v.Opened), max(p.to, min(cmp.Or(v.Closed, c.At), c.At))}
		}
	}
	return ran
}
