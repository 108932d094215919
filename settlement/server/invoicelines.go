package server

import (
	"context"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/journal"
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
	var corrections []ledger.Correction
	err := s.readForIndex(ctx, func(l *ledger.Ledger) error {
		c, ok := l.Customer(cmd.Customer)
		q.Of.Customer = c.ID
		if !ok {
			return notFound("customer %q", cmd.Customer)
		}
		if l.Now() < end {
			return invalid("month: %s is not over yet in UTC", cmd.Month)
		}
		corrections = correctionsIn(l, cmd.Month)
		return nil
	})
	if err != nil {
		return err
	}
	refunds, err := s.refundsOf(ctx, q.Of.Customer, cmd.Month, corrections)
	if err != nil {
		return err
	}
	if err := s.dateRefunds(ctx, refunds); err != nil {
		return err
	}
	rows, _, err := s.cfg.Reports.Report(ctx, q)
	if err != nil {
		return err
	}
	fillInvoice(cmd, rows, refunds)
	if isEmpty(cmd) {
		cmd.Charges, cmd.Credits = nil, nil // the ledger refuses a month without lines
	}
	return nil
}

func fillInvoice(cmd *ledger.IssueInvoice, rows []*report.Row, refunds []refund) {
	byJob := map[string][]refund{}
	for _, r := range refunds {
		ownLine := slices.ContainsFunc(rows, func(row *report.Row) bool { return !row.Others && row.Job == r.job })
		if !ownLine {
			r.job = ""
		}
		byJob[r.job] = append(byJob[r.job], r)
	}
	credits := map[ledger.Month][]ledger.InvoiceLine{}
	for _, row := range rows {
		job, refunded := "job "+row.Job, row.RefundedNUSD+row.RefundedNJValue
		if row.Others {
			job = "other jobs"
		}
		cmd.Charges = appendLine(cmd.Charges, "Computing for "+job, row.ChargedNUSD)
		cmd.Charges = appendLine(cmd.Charges, "Correction for "+job, -refunded)
		for month, part := range splitByMonth(refunded, byJob[row.Job], cmd.Month) {
			credits[month] = appendLine(credits[month], fmt.Sprintf("Refund for %s, charged in %s", job, month), part)
		}
	}
	for _, month := range slices.Sorted(maps.Keys(credits)) {
		if len(credits[month]) > 0 {
			cmd.Credits = append(cmd.Credits, ledger.Credit{Month: month, Lines: credits[month]})
		}
	}
}

func appendLine(lines []ledger.InvoiceLine, text string, nusd int64) []ledger.InvoiceLine {
	if nusd <= 0 {
		return lines
	}
	return append(lines, ledger.InvoiceLine{Text: text, Amount: ledger.NUSD(nusd)})
}

// isEmpty reports whether all of a month's documents would show 0.00.
func isEmpty(cmd *ledger.IssueInvoice) bool {
	hasCents := func(c ledger.Credit) bool {
		_, net, tax := (&ledger.Invoice{Lines: c.Lines}).Cents()
		return net+tax != 0
	}
	return !hasCents(ledger.Credit{Lines: cmd.Charges}) && !slices.ContainsFunc(cmd.Credits, hasCents)
}

// refund is what one correction gave a lease's customer.
type refund struct {
	lease   ledger.LeaseID
	job     string
	entry   uint64       // that it corrects
	charged ledger.Month // of that entry
	nusd    *big.Int     // JOULE are valued at the lease's average rate
}

// correctionsIn returns a month's corrections of leases, newest first.
func correctionsIn(l *ledger.Ledger, month ledger.Month) (corrections []ledger.Correction) {
	for id := l.CorrectionCount(); id > 0; id-- {
		c, _ := l.Correction(id)
		if c.At < month.Start() {
			break
		}
		if c.Lease != 0 && c.At < month.End() {
			corrections = append(corrections, c)
		}
	}
	return corrections
}

// refundsOf returns a customer's refunds among a month's corrections, without the months of their charges.
func (s *Server) refundsOf(ctx context.Context, customer ledger.CustomerID, month ledger.Month, corrections []ledger.Correction) ([]refund, error) {
	var ids []ledger.LeaseID
	for _, c := range corrections {
		own, err := s.ownsLease(ctx, &leaseFilter{customer: customer}, c.Lease)
		if err != nil {
			return nil, err
		}
		if own {
			ids = append(ids, c.Lease)
		}
	}
	leases, err := s.findLeases(ctx, ids)
	if err != nil {
		return nil, err
	}
	var refunds []refund
	for _, c := range corrections {
		v, own := leases[c.Lease]
		if !own {
			continue
		}
		nusd := big.NewInt(gainOfCustomer(c.Legs))
		if paid := int64(v.PaidNJ + v.FeeNJ); v.PayIn == ledger.JOULE && paid > 0 {
			nusd.Mul(nusd, big.NewInt(int64(v.ChargedNUSD)))
			nusd.Quo(nusd, big.NewInt(paid))
		}
		if nusd.Sign() > 0 {
			refunds = append(refunds, refund{lease: c.Lease, job: v.Job, entry: c.Corrects, charged: month, nusd: nusd})
		}
	}
	return refunds, nil
}

func gainOfCustomer(legs []ledger.CorrectionLeg) (gain int64) {
	for _, leg := range legs {
		switch ledger.PartyCustomer {
		case leg.To:
			gain += leg.Amount
		case leg.From:
			gain -= leg.Amount
		}
	}
	return gain
}

// dateRefunds looks up in the journal when the corrected entries were made.
func (s *Server) dateRefunds(ctx context.Context, refunds []refund) error {
	for i := range refunds {
		r := &refunds[i]
		found, err := s.history.EntriesOfLease(ctx, r.lease, journal.Range{After: r.entry - 1, Limit: 1})
		if err != nil {
			return fmt.Errorf("read entry %d, which a refund corrects: %w", r.entry, err)
		}
		if len(found) > 0 {
			at := time.UnixMilli(int64(found[0].Time)).UTC()
			r.charged = min(r.charged, ledger.MonthOf(at.Year(), int(at.Month())))
		}
	}
	return nil
}

// splitByMonth divides a job's refunded total among the months of its refunds, in proportion. The parts add up exactly.
func splitByMonth(total int64, refunds []refund, otherwise ledger.Month) map[ledger.Month]int64 {
	if len(refunds) == 0 {
		return map[ledger.Month]int64{otherwise: total}
	}
	all := new(big.Int)
	for _, r := range refunds {
		all.Add(all, r.nusd)
	}
	parts, rest := map[ledger.Month]int64{}, total
	for _, r := range refunds {
		part := new(big.Int).Mul(big.NewInt(total), r.nusd)
		part.Quo(part, all)
		parts[r.charged] += part.Int64()
		rest -= part.Int64()
	}
	parts[refunds[0].charged] += rest
	return parts
}
