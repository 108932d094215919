package server

import (
	"cmp"
	"context"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
)

// Page sizes of ListPayments.
const (
	paymentsDefault = 50
	paymentsMax     = 1000
)

// ListPayments implements SettlementServiceHandler.
func (s *Server) ListPayments(ctx context.Context, r *joulev1.ListPaymentsRequest) (*joulev1.ListPaymentsResponse, error) {
	q, err := paymentQuery(r)
	if err != nil {
		return nil, err
	}
	err = s.readForIndex(ctx, func(l *ledger.Ledger) error {
		_, err := reportGroup(l, &joulev1.GetReportRequest{Customer: r.Customer, Supplier: r.Supplier})
		return err
	})
	if err != nil {
		return nil, err
	}
	page, more, err := s.cfg.Reports.Payments(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &joulev1.ListPaymentsResponse{More: more}
	for _, p := range page {
		out.Payments = append(out.Payments, &joulev1.Payment{Entry: p.Entry, UnixMs: int64(p.Time), Kind: p.Kind, Account: p.Account,
			Currency: joulev1.Currency(p.Currency), Amount: p.Amount, Ref: p.Ref})
	}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		for _, p := range out.Payments {
			if corrected := l.DepositCorrected(p.Entry); corrected > 0 {
				p.Corrected = &corrected
			}
		}
		return nil
	})
	return out, err
}

func paymentQuery(r *joulev1.ListPaymentsRequest) (q report.PaymentQuery, err error) {
	switch {
	case r.Limit > paymentsMax:
		return q, invalid("limit: at most %d, got %d", paymentsMax, r.Limit)
	case !slices.Contains([]string{"", report.Deposit, report.Stake, report.Payout}, r.Kind):
		return q, invalid("kind: want deposit, stake or payout, got %.40q", r.Kind)
	case r.Customer != "" && r.Supplier != "":
		return q, invalid("customer, supplier: want one of them, got %.64q and %.64q", r.Customer, r.Supplier)
	case r.Customer != "":
		q.Owner = "customer/" + r.Customer
	case r.Supplier != "":
		q.Owner = "supplier/" + r.Supplier
	}
	q.Kind, q.Before, q.Limit = r.Kind, r.BeforeEntry, cmp.Or(int(r.Limit), paymentsDefault)
	q.First, q.Last, err = parseDays(r.FirstDay, r.LastDay)
	return q, err
}
