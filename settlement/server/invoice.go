package server

import (
	"context"
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
)

// invoiceJobsMax is how many jobs have lines of their own. The ledger keeps every line for good.
const invoiceJobsMax = 100

func parseMonth(text string) (ledger.Month, error) {
	t, err := time.Parse(monthLayout, text)
	if err != nil || t.Unix() < 0 {
		return 0, invalid("month: want a month since 1970, such as 2026-11, got %.40q", text)
	}
	return ledger.MonthOf(t.Year(), int(t.Month())), nil
}

// IssueInvoice implements SettlementServiceHandler.
func (s *Server) IssueInvoice(ctx context.Context, r *joulev1.IssueInvoiceRequest) (*joulev1.IssueInvoiceResponse, error) {
	month, err := parseMonth(r.Month)
	if err != nil {
		return nil, err
	}
	cmd := &ledger.IssueInvoice{InvoiceHead: ledger.InvoiceHead{Customer: r.Customer, Month: month, Seller: r.Seller, Buyer: r.Buyer,
		Tax: ledger.TaxRule{Name: r.Tax.GetName(), RatePPM: r.Tax.GetRatePpm(), Included: r.Tax.GetIncluded(), Note: r.Tax.GetNote()}}}
	if err := s.addInvoiceLines(ctx, cmd); err != nil {
		return nil, err
	}
	out, now := &joulev1.IssueInvoiceResponse{}, s.node.Now()
	if r.Draft {
		return out, s.node.Read(ctx, func(l *ledger.Ledger) error {
			drafts, res := l.DraftInvoices(now, cmd)
			for i := range drafts {
				out.Invoices = append(out.Invoices, apiInvoice(0, &drafts[i], true))
			}
			return res.Err()
		})
	}
	if _, err := s.submit(ctx, r.Key, cmd); err != nil {
		return nil, err
	}
	return out, s.node.Read(ctx, func(l *ledger.Ledger) error {
		for _, id := range l.InvoicesOf(r.Customer, month) {
			v, _ := l.Invoice(id)
			out.Invoices = append(out.Invoices, apiInvoice(id, &v, true))
		}
		return nil
	})
}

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
	err := s.readForIndex(ctx, func(l *ledger.Ledger) error {
		c, ok := l.Customer(cmd.Customer)
		if q.Of.Customer = c.ID; !ok {
			return notFound("customer %q", cmd.Customer)
		}
		if l.Now() < end {
			return invalid("month: %s is not over yet in UTC", cmd.Month)
		}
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
		add(&cmd.Refunds, "Refund for "+job, refunded)
	}
	return err
}

// ListInvoices implements SettlementServiceHandler.
func (s *Server) ListInvoices(ctx context.Context, r *joulev1.ListInvoicesRequest) (*joulev1.ListInvoicesResponse, error) {
	month, err := parseMonth(r.Month)
	if err != nil && r.Month != "" {
		return nil, err
	}
	page, more, err := list(ctx, s, r.AfterNumber, r.PageSize, func(l *ledger.Ledger) (uint32, error) {
		if _, ok := l.Customer(r.Customer); !ok && r.Customer != "" {
			return 0, notFound("customer %q", r.Customer)
		}
		return uint32(l.InvoiceCount()), nil
	}, func(n names, id uint32) *joulev1.Invoice {
		v, _ := n.l.Invoice(ledger.InvoiceID(id))
		if r.Customer != "" && v.Customer != r.Customer || r.Month != "" && v.Month != month {
			return nil
		}
		return apiInvoice(ledger.InvoiceID(id), &v, false)
	})
	return &joulev1.ListInvoicesResponse{Invoices: page, More: more}, err
}

// GetInvoice implements SettlementServiceHandler.
func (s *Server) GetInvoice(ctx context.Context, r *joulev1.GetInvoiceRequest) (*joulev1.GetInvoiceResponse, error) {
	out, id := &joulev1.GetInvoiceResponse{}, ledger.InvoiceID(r.Number)
	return out, s.node.Read(ctx, func(l *ledger.Ledger) error {
		v, ok := l.Invoice(id)
		if !ok || uint64(id) != r.Number {
			return notFound("invoice %d", r.Number)
		}
		out.Invoice = apiInvoice(id, &v, true)
		return nil
	})
}

// ownInvoice makes other customers' invoices look as if they weren't there.
func ownInvoice(ctx context.Context, s *Server, req any, subject string) error {
	found, err := s.GetInvoice(ctx, req.(*joulev1.GetInvoiceRequest))
	if err == nil && found.Invoice.Customer != subject {
		return notFound("invoice %d", found.Invoice.Number)
	}
	return err
}

func apiInvoice(id ledger.InvoiceID, v *ledger.Invoice, withLines bool) *joulev1.Invoice {
	cents, net, tax := v.Cents()
	out := &joulev1.Invoice{Number: uint64(id), CreditNote: v.CreditNote, Customer: v.Customer, Month: v.Month.String(),
		IssuedUnixMs: int64(v.Issued), Seller: v.Seller, Buyer: v.Buyer, NetCents: net, TaxCents: tax, TotalCents: net + tax,
		Tax: &joulev1.TaxRule{Name: v.Tax.Name, RatePpm: v.Tax.RatePPM, Included: v.Tax.Included, Note: v.Tax.Note}}
	if withLines {
		for i, line := range v.Lines {
			out.Lines = append(out.Lines, &joulev1.InvoiceLine{Text: line.Text, Cents: cents[i], ExactNusd: int64(line.Amount)})
		}
	}
	return out
}

func (n names) invoiceHit(id uint32) *joulev1.SearchHit {
	v, ok := n.l.Invoice(ledger.InvoiceID(id))
	if !ok {
		return nil
	}
	title := "Invoice "
	if v.CreditNote {
		title = "Credit note "
	}
	return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "invoice", Customer: v.Customer, Number: uint64(id)},
		Title: fmt.Sprint(title, id), Detail: fmt.Sprintf("of %s, for %s", v.Customer, v.Month)}
}
