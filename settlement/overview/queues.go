package overview

import (
	"context"
	"errors"
	"sync"

	"github.com/joulecloud/joule/settlement/ledger"
)

// openRows follows the rows of a growing table that haven't ended, so that each ended row is read once.
type openRows struct {
	mu   sync.Mutex
	open []uint32
	seen uint32                                      // the highest id that was read
	next func(l *ledger.Ledger, after uint32) uint32 // for ids with gaps; nil: they have none
}

func nextWithdrawal(l *ledger.Ledger, after uint32) uint32 {
	return uint32(l.NextWithdrawal(ledger.WithdrawalID(after)))
}

// each calls read for the rows that were open last time and for all new ones, oldest first.
func (r *openRows) each(ctx context.Context, o *Overview, read func(l *ledger.Ledger, id uint32) (exists, open bool)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var still []uint32
	visit := func(l *ledger.Ledger, id uint32) bool {
		exists, open := read(l, id)
		if open {
			still = append(still, id)
		}
		return exists
	}
	if err := each(ctx, o, r.open, func(l *ledger.Ledger, id uint32) { visit(l, id) }); err != nil {
		return err
	}
	err := o.scan(ctx, func(l *ledger.Ledger) bool {
		id := r.seen + 1
		if r.next != nil {
			id = r.next(l, r.seen)
		}
		exists := visit(l, id)
		if exists {
			r.seen = id
		}
		return exists
	})
	r.open = still
	return err
}

// eachOpenFine visits the fines that are proposed, in escrow or appealed. visit may not keep its argument.
func (o *Overview) eachOpenFine(ctx context.Context, visit func(*ledger.Fine)) error {
	var f ledger.Fine
	return o.fines.each(ctx, o, func(l *ledger.Ledger, id uint32) (exists, open bool) {
		f, exists = l.Fine(ledger.FineID(id))
		open = exists && f.State < ledger.FineFinal
		if open {
			visit(&f)
		}
		return exists, open
	})
}

// queues are the things that wait for an operator, oldest first.
type queues struct {
	orders      []ledger.OrderID
	appeals     []ledger.FineID
	reports     []ledger.FineID
	withdrawals []ledger.WithdrawalID
	requested   ledger.Time // when the first withdrawal was
}

func (o *Overview) queues(ctx context.Context) (*queues, error) {
	q := &queues{}
	return q, errors.Join(
		o.src.Node.ReadHere(func(l *ledger.Ledger) { q.orders = l.WaitingOrders(o.now()) }),
		o.eachOpenFine(ctx, func(f *ledger.Fine) {
			if f.State == ledger.FineAppealed {
				q.appeals = append(q.appeals, f.ID)
			}
			if f.AwaitsOperator() {
				q.reports = append(q.reports, f.ID)
			}
		}),
		o.withdrawals.each(ctx, o, func(l *ledger.Ledger, id uint32) (exists, open bool) {
			w, exists := l.Withdrawal(ledger.WithdrawalID(id))
			open = w.State == ledger.WithdrawalOpen
			if open {
				q.withdrawals = append(q.withdrawals, w.ID)
				if len(q.withdrawals) == 1 {
					q.requested = w.Requested
				}
			}
			return exists, open
		}))
}
