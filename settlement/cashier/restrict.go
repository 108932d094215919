package cashier

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A customer gets no payout while a dispute is open, or a reversal isn't recorded yet (rule M15). The
// cashier's own payouts follow its store. It also tells the ledger, which stops payouts by hand.

const (
	disputes Table[dispute] = "disputes"
	stops    Table[stop]    = "stops" // that the ledger may have, by reference
)

type dispute struct {
	Provider string
	Payment  string // the ID of its deposit
	Open     bool
	Seen     time.Time
}

// stop is a reason to pay a customer nothing.
type stop struct{ Provider, Account string }

func (d *Desk) noteDispute(tx *Tx, p Payment) {
	_, known := disputes.Get(tx, p.Ref)
	disputes.Put(tx, p.Ref, dispute{Provider: d.provider.Name(), Payment: p.Undoes, Open: p.Kind == OpenDispute, Seen: time.Now()})
	if deposit := tx.Item(p.Undoes); !known && deposit != nil && deposit.Account != "" {
		stops.Put(tx, p.Ref, stop{d.provider.Name(), deposit.Account}) // a store that was lost may have left it in the ledger
	}
}

// Knows reports whether the store has a payment, or a dispute in this state.
func (tx *Tx) Knows(p Payment) bool {
	if !p.isDispute() {
		return tx.Item(p.Ref) != nil
	}
	row, known := disputes.Get(tx, p.Ref)
	return known && row.Open == (p.Kind == OpenDispute)
}

func (p *Payment) isDispute() bool { return p.Kind == OpenDispute || p.Kind == EndedDispute }

// dueStops returns the stops of all providers, by reference.
func dueStops(tx *Tx) map[string]stop {
	due := map[string]stop{}
	add := func(ref, provider, account, deposit string) {
		if of := tx.Item(deposit); of != nil {
			account = of.Account
		}
		if strings.HasPrefix(account, "customer/") {
			due[ref] = stop{provider, account}
		}
	}
	for ref, row := range disputes.All(tx) {
		if row.Open {
			add(ref, row.Provider, "", row.Payment)
		}
	}
	for id, provider := range openItems.All(tx) {
		if it := tx.Item(id); it != nil && it.Kind == Reversal {
			add(id, provider, it.Account, it.Undoes)
		}
	}
	return due
}

// stoppedAccounts says for each account that gets no payouts why that is.
func stoppedAccounts(tx *Tx) map[string]string {
	why := map[string]string{}
	for ref, s := range dueStops(tx) {
		text := fmt.Sprintf("%s gets no payouts until the dispute or reversal %s is settled", s.Account, ref)
		why[s.Account] = max(why[s.Account], text) // of several, the same one in each round
	}
	return why
}

// syncStops has the ledger stop the payouts that the provider's items call for, and lift its other stops.
func (d *Desk) syncStops(ctx context.Context) error {
	var due map[string]stop
	stored := map[string]stop{}
	err := d.Store.Do(func(tx *Tx) {
		due = dueStops(tx)
		for ref, s := range due {
			if _, known := stops.Get(tx, ref); !known && s.Provider == d.provider.Name() {
				stops.Put(tx, ref, s)
			}
		}
		for ref, s := range stops.All(tx) {
			if s.Provider == d.provider.Name() {
				stored[ref] = s
			}
		}
	})
	if err != nil {
		return err
	}
	for ref, s := range stored {
		if due[ref] == s {
			err = d.sendStop(ctx, ref, s)
		} else {
			err = d.liftStop(ctx, ref, s)
		}
		if err != nil {
			return fmt.Errorf("restrict the payouts of %s for %s: %w", s.Account, ref, err)
		}
	}
	return nil
}

func (d *Desk) sendStop(ctx context.Context, ref string, s stop) error {
	if d.sentStops[ref] {
		return nil
	}
	err := d.Books.restrict(ctx, s.Account, ref, 0, math.MaxInt64)
	d.sentStops[ref] = err == nil
	return err
}

func (d *Desk) liftStop(ctx context.Context, ref string, s stop) error {
	delete(d.sentStops, ref)
	if err := d.Books.restrict(ctx, s.Account, ref, 0, 0); err != nil {
		return err
	}
	return d.Store.Do(func(tx *Tx) { stops.Delete(tx, ref) })
}

// startWaitingPeriod must succeed before a deposit is recorded, or its owner could withdraw it in between.
func (b *Books) startWaitingPeriod(ctx context.Context, it *Item) error {
	if it.Kind != Deposit || !it.WithdrawAfter.After(time.Now()) {
		return nil
	}
	return b.restrict(ctx, it.Account, it.Ref, it.Amount, it.WithdrawAfter.UnixMilli())
}

// restrict takes a new key each time, since a repeat changes nothing.
func (b *Books) restrict(ctx context.Context, account, ref string, amount, untilMs int64) error {
	customer := strings.TrimPrefix(account, "customer/")
	err := give(ctx, b, b.API.RestrictPayouts, &joulev1.RestrictPayoutsRequest{Key: rand.Text(), Customer: customer, Ref: ref, AmountNusd: amount, UntilUnixMs: untilMs})
	if reasonOf(err) == joulev1.ErrorReason_ERROR_REASON_NOT_FOUND { // a customer who doesn't exist withdraws nothing
		return nil
	}
	return err
}
