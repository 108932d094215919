package server

import (
	"context"
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/invoice"
	"github.com/joulecloud/joule/settlement/ledger"
)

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
	out := &joulev1.IssueInvoiceResponse{}
	if r.Draft {
		out.Invoices, err = draftDocuments(ctx, s, (*ledger.Ledger).DraftInvoices, cmd)
	} else {
		out.Invoices, err = s.issueDocuments(ctx, r.Key, cmd)
	}
	return out, err
}

// CancelInvoice implements SettlementServiceHandler.
func (s *Server) CancelInvoice(ctx context.Context, r *joulev1.CancelInvoiceRequest) (*joulev1.CancelInvoiceResponse, error) {
	month, err := parseMonth(r.Month)
	if err != nil {
		return nil, err
	}
	out, cmd := &joulev1.CancelInvoiceResponse{}, &ledger.CancelInvoice{Customer: r.Customer, Month: month, Why: r.Why}
	if r.Draft {
		out.Invoices, err = draftDocuments(ctx, s, (*ledger.Ledger).DraftCancellations, cmd)
	} else {
		out.Invoices, err = s.issueDocuments(ctx, r.Key, cmd)
	}
	return out, err
}

// draftDocuments returns the documents that a command would issue now.
func draftDocuments[C any](ctx context.Context, s *Server, draft func(*ledger.Ledger, ledger.Time, C) ([]ledger.Invoice, ledger.Result), cmd C) (docs []*joulev1.Invoice, _ error) {
	now := s.node.Now()
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		drafts, res := draft(l, now, cmd)
		for i := range drafts {
			docs = append(docs, apiInvoice(l, 0, &drafts[i], true))
		}
		return res.Err()
	})
	return docs, err
}

// issueDocuments submits a command, and returns the documents that it has issued.
func (s *Server) issueDocuments(ctx context.Context, key string, cmd ledger.Command) (docs []*joulev1.Invoice, _ error) {
	res, err := s.submit(ctx, key, cmd)
	if err != nil {
		return nil, err
	}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		for _, id := range l.IssuedWith(ledger.InvoiceID(res.ID)) {
			v, _ := l.Invoice(id)
			docs = append(docs, apiInvoice(l, id, &v, true))
		}
		return nil
	})
	return docs, err
}

// ListInvoices implements SettlementServiceHandler.
func (s *Server) ListInvoices(ctx context.Context, r *joulev1.ListInvoicesRequest) (*joulev1.ListInvoicesResponse, error) {
	month, err := parseMonth(r.Month)
	if err != nil && r.Month != "" {
		return nil, err
	}
	page, more, err := listBy(ctx, s, (*ledger.Ledger).NextInvoice, r.AfterNumber, r.PageSize, func(l *ledger.Ledger) (uint32, error) {
		if _, ok := l.Customer(r.Customer); !ok && r.Customer != "" {
			return 0, notFound("customer %q", r.Customer)
		}
		return uint32(l.InvoiceCount()), nil
	}, func(n names, id uint32) *joulev1.Invoice {
		v, _ := n.l.Invoice(ledger.InvoiceID(id))
		if r.Customer != "" && v.Customer != r.Customer || r.Month != "" && v.Month != month {
			return nil
		}
		return apiInvoice(n.l, ledger.InvoiceID(id), &v, false)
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
		out.Invoice = apiInvoice(l, id, &v, true)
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

func apiInvoice(l *ledger.Ledger, id ledger.InvoiceID, v *ledger.Invoice, withLines bool) *joulev1.Invoice {
	cents, net, tax := v.Cents()
	out := &joulev1.Invoice{Number: uint64(id), CreditNote: v.CreditNote, Customer: v.Customer, Month: v.Month.String(),
		IssuedUnixMs: int64(v.Issued), Seller: v.Seller, Buyer: v.Buyer, NetCents: net, TaxCents: tax, TotalCents: net + tax,
		Cancels: uint64(v.Cancels), Why: v.Why, CancelledBy: uint64(l.CancellationOf(id)),
		Tax: &joulev1.TaxRule{Name: v.Tax.Name, RatePpm: v.Tax.RatePPM, Included: v.Tax.Included, Note: v.Tax.Note}}
	switch {
	case v.Reduces > l.InvoiceCount(): // another draft, which has no number yet
		out.Reduces = new(uint64(0))
	case v.Reduces != 0:
		out.Reduces = new(uint64(v.Reduces))
	}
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
	return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "invoice", Customer: v.Customer, Number: uint64(id)},
		Title: invoice.Title(apiInvoice(n.l, ledger.InvoiceID(id), &v, false)), Detail: fmt.Sprintf("of %s, for %s", v.Customer, v.Month)}
}
