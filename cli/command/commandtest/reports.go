package commandtest

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// GetReport has two customers' jobs, whatever is asked.
func (s *Server) GetReport(ctx context.Context, r *joulev1.GetReportRequest) (*joulev1.GetReportResponse, error) {
	defer s.mu.Unlock()
	sums := func(n int64) *joulev1.ReportSums {
		return &joulev1.ReportSums{ChargedNusd: n * 1250e6, EarnedNusd: n * 1225e6, FeeNusd: n * 25e6, PaidNj: n * 24_500e6, FeeNj: n * 500e6,
			Leases: uint64(n), Usage: &joulev1.Totals{WallMs: uint64(n) * 5_400_000}}
	}
	return &joulev1.GetReportResponse{Total: sums(11), Rows: []*joulev1.ReportRow{
		{Period: "2026-11-01", Customer: "acme", Job: "web", Supplier: "west-dc", Host: "dc-1", Sums: sums(10)},
		{Period: "2026-11-02", Customer: "joulean", Job: "=1+1", Supplier: "home-lab", Host: "crowd-1", Sums: sums(1)},
	}}, s.enter(ctx, "GetReport", r)
}

// ListPayments has three payouts on two pages, and a deposit.
func (s *Server) ListPayments(ctx context.Context, r *joulev1.ListPaymentsRequest) (*joulev1.ListPaymentsResponse, error) {
	defer s.mu.Unlock()
	page := []*joulev1.Payment{{Entry: 9, UnixMs: start, Account: "supplier/west-dc", Currency: joule, Amount: 2500e6, Ref: "tx-2"}}
	if r.BeforeEntry != 0 {
		page = []*joulev1.Payment{{Entry: 8, UnixMs: start, Account: "supplier/west-dc", Currency: joule, Amount: 1e9, Ref: "tx-1"},
			{Entry: 7, UnixMs: start, Account: "customer/acme", Currency: usd, Amount: 3e9, Ref: "wire"}}
	}
	for _, p := range page {
		p.Kind = "payout"
	}
	if r.BeforeEntry != 0 && r.Kind == "" {
		page = append(page, &joulev1.Payment{Entry: 6, UnixMs: start, Kind: "deposit", Account: "customer/acme", Currency: usd, Amount: 50e9, Ref: "card"})
	}
	return &joulev1.ListPaymentsResponse{Payments: page, More: r.BeforeEntry == 0}, s.enter(ctx, "ListPayments", r)
}

func cannedInvoice() *joulev1.Invoice {
	return &joulev1.Invoice{Number: 1, Customer: "acme", Month: "2026-11", IssuedUnixMs: start, Seller: []string{"Cloud GmbH", "Berlin"}, Buyer: []string{"Acme"},
		Tax: &joulev1.TaxRule{Name: "VAT", RatePpm: 190_000}, NetCents: 1250, TaxCents: 238, TotalCents: 1488,
		Lines: []*joulev1.InvoiceLine{{Text: "Computing for job web", Cents: 1250, ExactNusd: 12_500e6}}}
}

// ListInvoices has one invoice, for 2026-11.
func (s *Server) ListInvoices(ctx context.Context, r *joulev1.ListInvoicesRequest) (*joulev1.ListInvoicesResponse, error) {
	defer s.mu.Unlock()
	out := &joulev1.ListInvoicesResponse{}
	if v := cannedInvoice(); r.Month == "" || r.Month == v.Month {
		out.Invoices = append(out.Invoices, v)
	}
	return out, s.enter(ctx, "ListInvoices", r)
}

// GetInvoice returns that invoice.
func (s *Server) GetInvoice(ctx context.Context, r *joulev1.GetInvoiceRequest) (*joulev1.GetInvoiceResponse, error) {
	defer s.mu.Unlock()
	return &joulev1.GetInvoiceResponse{Invoice: cannedInvoice()}, s.enter(ctx, "GetInvoice", r)
}
