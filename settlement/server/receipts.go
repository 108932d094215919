package server

import (
	"context"
	"fmt"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/notary"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// receiptService implements joulev1connect.ReceiptServiceHandler. It answers from the notary alone,
// so also for leases that the ledger has forgotten.
type receiptService struct{ *Server }

func (s receiptService) GetLog(ctx context.Context, r *joulev1.GetLogRequest) (*joulev1.LogState, error) {
	answer, err := s.answer(ctx, &notary.Query{KnownSize: r.KnownSize})
	return answer.GetLog(), err
}

func (s receiptService) GetReceipts(ctx context.Context, r *joulev1.GetReceiptsRequest) (*joulev1.Receipts, error) {
	q := &notary.Query{Names: r.Names, Period: r.Period, Page: r.Page, KnownSize: r.KnownSize, SealNow: r.SealNow}
	switch {
	case r.Customer != "" && r.Supplier != "":
		return nil, invalid("customer, supplier: want only one, got %.64q and %.64q", r.Customer, r.Supplier)
	case r.Customer != "":
		q.Owner = ownerName("customer", r.Customer)
	case r.Supplier != "":
		q.Owner = ownerName("supplier", r.Supplier)
	}
	if (len(r.Names) == 0) == (r.Period == "") {
		return nil, invalid("names, period: want one of the two, got %d names and %.40q", len(r.Names), r.Period)
	}
	if r.Period != "" {
		if err := s.checkPeriod(ctx, r); err != nil {
			return nil, err
		}
	}
	return s.answer(ctx, q)
}

func ownerName(kind, name string) string {
	return kind + "/" + receipt.Escape(name, receipt.NameMax)
}

func (s receiptService) checkPeriod(ctx context.Context, r *joulev1.GetReceiptsRequest) error {
	_, monthErr := time.Parse(monthLayout, r.Period)
	_, dayErr := time.Parse(time.DateOnly, r.Period)
	if monthErr != nil && dayErr != nil {
		return invalid("period: want a month such as 2026-11 or a day such as 2026-11-30, got %.40q", r.Period)
	}
	if r.Customer == "" && r.Supplier == "" {
		return invalid("customer, supplier: a period needs one of the two")
	}
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		if _, ok := l.Customer(r.Customer); !ok && r.Customer != "" {
			return notFound("customer %.64q", r.Customer)
		}
		if _, ok := l.Supplier(r.Supplier); !ok && r.Supplier != "" {
			return notFound("supplier %.64q", r.Supplier)
		}
		return nil
	})
}

func (s receiptService) GetHostReceipts(ctx context.Context, r *joulev1.GetHostReceiptsRequest) (*joulev1.Receipts, error) {
	host, err := s.authenticate(ctx, "GetHostReceipts", r.Auth, "")
	if err != nil {
		return nil, err
	}
	q := &notary.Query{Owner: ownerName("host", host.Name), KnownSize: r.KnownSize}
	for _, id := range r.LeaseIds {
		q.Names = append(q.Names, fmt.Sprint("lease L", id))
	}
	return s.answer(ctx, q)
}

func (s receiptService) answer(ctx context.Context, q *notary.Query) (*joulev1.Receipts, error) {
	switch {
	case q.KnownSize < 0:
		return nil, invalid("known_size: must not be negative, got %d", q.KnownSize)
	case len(q.Names) > receipt.NamesMax:
		return nil, invalid("names: want at most %d, got %d", receipt.NamesMax, len(q.Names))
	case s.cfg.Notary == nil:
		return nil, notary.ErrUnavailable
	}
	// A stale answer could lack seals that the client has seen, which it would take for a lie.
	if err := s.node.Read(node.WithConsistency(ctx, node.Leader), func(*ledger.Ledger) error { return nil }); err != nil {
		return nil, err
	}
	return s.cfg.Notary.Answer(ctx, q)
}
