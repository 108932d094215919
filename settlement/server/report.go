package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/report"
)

// monthLayout is how the API writes a month.
const monthLayout = "2006-01"

var reportSplits = map[string]report.By{"day": report.ByDay, "month": report.ByMonth, "customer": report.ByCustomer,
	"job": report.ByJob, "supplier": report.BySupplier, "host": report.ByHost}

// readForIndex is a read of the ledger before one of the index. It also makes the journal as
// fresh as the caller asked.
func (s *Server) readForIndex(ctx context.Context, fn func(*ledger.Ledger) error) error {
	if s.cfg.Reports == nil {
		return fmt.Errorf("%w: it keeps no index", report.ErrUnavailable)
	}
	return s.node.Read(ctx, fn)
}

// GetReport implements SettlementServiceHandler.
func (s *Server) GetReport(ctx context.Context, r *joulev1.GetReportRequest) (*joulev1.GetReportResponse, error) {
	q, err := reportQuery(r)
	if err != nil {
		return nil, err
	}
	err = s.readForIndex(ctx, func(l *ledger.Ledger) (err error) {
		q.Of, err = reportGroup(l, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	rows, total, err := s.cfg.Reports.Report(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &joulev1.GetReportResponse{Total: reportSums(&total)}
	for _, row := range rows {
		out.Rows = append(out.Rows, &joulev1.ReportRow{Period: periodName(q.By, row.Period), Job: row.Job, Others: row.Others, Sums: reportSums(&row.Sums)})
	}
	unnamed := out.Rows
	for part := range slices.Chunk(rows, rowsPerRead) {
		err := s.part(ctx, func(l *ledger.Ledger) error {
			for i, row := range part {
				c, _ := l.CustomerByID(row.Customer)
				sup, _ := l.SupplierByID(row.Supplier)
				h, _ := l.HostByID(row.Host)
				unnamed[i].Customer, unnamed[i].Supplier, unnamed[i].Host = c.Name, sup.Name, h.Name
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		unnamed = unnamed[len(part):]
	}
	return out, nil
}

// reportQuery reads all of a request but its filter.
func reportQuery(r *joulev1.GetReportRequest) (q report.Query, err error) {
	for _, name := range r.By {
		by, ok := reportSplits[name]
		if !ok {
			return q, invalid("by: want day, month, customer, job, supplier or host, got %.40q", name)
		}
		if q.By&by != 0 {
			return q, invalid("by: got %q twice", name)
		}
		q.By |= by
	}
	if q.By&report.ByDay != 0 && q.By&report.ByMonth != 0 {
		return q, invalid("by: want day or month, got both")
	}
	q.Top = int(r.Top)
	if r.Top > report.TopMax {
		return q, invalid("top: at most %d, got %d", report.TopMax, r.Top)
	}
	q.First, q.Last, err = parseDays(r.FirstDay, r.LastDay)
	return q, err
}

// parseDays reads the fields first_day and last_day.
func parseDays(firstDay, lastDay string) (first, last report.Day, err error) {
	if first, err = parseDay("first_day", firstDay, 0); err != nil {
		return 0, 0, err
	}
	if last, err = parseDay("last_day", lastDay, report.Forever); err == nil && last < first {
		err = invalid("last_day: %s is before first_day, %s", lastDay, firstDay)
	}
	return first, last, err
}

func parseDay(field, text string, ifEmpty report.Day) (report.Day, error) {
	if text == "" {
		return ifEmpty, nil
	}
	t, err := time.Parse(time.DateOnly, text)
	if err != nil || t.Unix() < 0 {
		return 0, invalid("%s: want a day since 1970, such as 2026-11-30, got %.40q", field, text)
	}
	return report.DayOf(ledger.Time(t.UnixMilli())), nil
}

// reportGroup refuses parties and hosts that don't exist, which would look like ones without
// charges. A job may be unknown: the ledger learns of it with its first lease.
func reportGroup(l *ledger.Ledger, r *joulev1.GetReportRequest) (g report.Group, err error) {
	c, ok := l.Customer(r.Customer)
	if !ok && r.Customer != "" {
		return g, notFound("customer %q", r.Customer)
	}
	sup, ok := l.Supplier(r.Supplier)
	if !ok && r.Supplier != "" {
		return g, notFound("supplier %q", r.Supplier)
	}
	h, ok := l.Host(r.Host)
	if r.Host != "" && r.Supplier != "" && h.Supplier != sup.ID {
		return g, notFound("host %q of supplier %q", r.Host, r.Supplier)
	}
	if !ok && r.Host != "" {
		return g, notFound("host %q", r.Host)
	}
	if parent := nomad.ParentOf(r.Job); parent != "" {
		return g, invalid("job: reports count the run %.300q under its job: ask for %.300q, or for the run's bill", r.Job, parent)
	}
	return report.Group{Customer: c.ID, Job: r.Job, Supplier: cmp.Or(sup.ID, h.Supplier), Host: h.ID}, checkText("job", r.Job)
}

func periodName(by report.By, first report.Day) string {
	switch {
	case by&report.ByDay != 0:
		return first.Time().Format(time.DateOnly)
	case by&report.ByMonth != 0:
		return first.Time().Format(monthLayout)
	}
	return ""
}

func reportSums(s *report.Sums) *joulev1.ReportSums {
	return &joulev1.ReportSums{
		ChargedNusd: s.ChargedNUSD, EarnedNusd: s.ChargedNUSD - s.FeeNUSD, FeeNusd: s.FeeNUSD,
		ChargedNj: s.ChargedNJ, PaidNj: s.PaidNJ, FeeNj: s.FeeNJ,
		RefundedNusd: s.RefundedNUSD, RefundedNj: s.RefundedNJ, TakenBackNj: s.TakenBackNJ,
		Usage: joulev1.NewTotals(s.Usage), StandbyMs: uint64(s.StandbyMs), Leases: uint64(s.Leases),
	}
}
