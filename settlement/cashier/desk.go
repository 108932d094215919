package cashier

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

// Provider is a way by which money comes in. Its desk calls one method at a time.
type Provider interface {
	Name() string
	// Collect passes what has newly come in to d.Receive.
	Collect(ctx context.Context, d *Desk) error
	// List returns the provider's own account of all payments since a time, with any Difference
	// that only the provider can see.
	List(ctx context.Context, d *Desk, since time.Time) ([]Payment, error)
	// Owns reports whether a reference in the ledger has this provider's form.
	Owns(ref string) bool
}

// Payer is a provider by which money also goes out.
type Payer interface {
	Provider
	// Takes reports whether a destination is of this provider's sort.
	Takes(cur money.Currency, to string) bool
	// Check says why a payout can't be made, before it is claimed.
	Check(it *Item) error
	// Pay gets the payouts that are Claimed or Sent, and not held. It saves each as Sent before its money can
	// leave, and as Paid or Failed only on evidence. It doesn't ask again for one that is Blocked to be paid,
	// but a signed transaction is still sent, since later ones wait for its nonce.
	Pay(ctx context.Context, d *Desk, payouts []*Item) error
	// InFlight reports whether a payout's money can still leave, whatever a person decides.
	InFlight(tx *Tx, it *Item) bool
}

// Cashier is a desk for each provider, so that one that is down stops no other.
type Cashier struct {
	Store *Store
	Books *Books
	Log   *slog.Logger
	desks []*Desk
}

// Desk works through one provider's items.
type Desk struct {
	*Cashier
	provider Provider
	wake     chan struct{}
	trouble  atomic.Value // the last round's error, as a string

	mu           sync.Mutex           // held while the provider's items change
	askedAt      map[string]time.Time // by the idempotency key of an order that waits for approval
	compareAfter time.Time            // a comparison that failed isn't repeated sooner
	compareErr   error
	sentStops    map[string]bool // since the start or the last comparison, by reference
	interval     time.Duration
}

// Add gives a provider its desk, which makes a round at each interval. A payout goes to the first that takes it.
func (c *Cashier) Add(p Provider, interval time.Duration) *Desk {
	d := &Desk{Cashier: c, provider: p, wake: make(chan struct{}, 1), askedAt: map[string]time.Time{}, sentStops: map[string]bool{}, interval: interval}
	d.trouble.Store("")
	c.desks = append(c.desks, d)
	return d
}

// Run works until ctx ends.
func (c *Cashier) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, d := range c.desks {
		wg.Go(func() { d.run(ctx) })
	}
	wg.Wait()
}

func (d *Desk) run(ctx context.Context) {
	var backOff time.Duration
	for {
		err := d.alone(func() error { return d.round(ctx) })
		if ctx.Err() != nil {
			return
		}
		if err != nil && d.trouble.Swap(err.Error()) != err.Error() {
			d.Log.Error("trouble; the cashier keeps trying", "provider", d.provider.Name(), "error", err)
		} else if err == nil && d.trouble.Swap("") != "" {
			d.Log.Info("the trouble is over", "provider", d.provider.Name())
		}
		wake, pause := d.wake, d.interval
		if limit, limited := errors.AsType[*RateLimit](err); limited {
			backOff = min(max(2*backOff, d.interval, time.Second), backOffMax)
			wake, pause = nil, max(backOff, limit.RetryAfter)
		} else {
			backOff = 0
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(pause):
		}
	}
}

// Wake starts the next round early.
func (d *Desk) Wake() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// alone runs fn between two rounds.
func (d *Desk) alone(fn func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fn()
}

// Change changes the provider's items between two rounds, and tries to book the result before it returns.
func (d *Desk) Change(ctx context.Context, change func(*Tx)) error {
	return d.alone(func() error {
		err := d.Store.Do(change)
		if err == nil {
			_ = d.round(ctx) // the change stands, and the desk's own rounds report trouble
		}
		return err
	})
}

func (d *Desk) round(ctx context.Context) error {
	name, err := d.Books.name(ctx)
	if err != nil {
		return err
	}
	// No step's failure stops the next. Payouts are booked before deposits, since the ledger lets only
	// JOULE come in that has gone out.
	beginErr := d.begin()
	collectErr := d.provider.Collect(ctx, d)
	payErr := d.payOut(ctx, name)
	bookErr := d.bookReceived(ctx)
	stopErr := d.syncStops(ctx)
	err = errors.Join(beginErr, collectErr, payErr, bookErr, stopErr)
	if _, limited := errors.AsType[*RateLimit](err); limited {
		return err
	}
	compareErr := d.compareIfDue(ctx)
	if err != nil {
		return err // which is mostly the cause of the other
	}
	return compareErr
}

// roundsPerAsk thins out the repeats of an order that waits for approval: each goes through the Raft log.
const roundsPerAsk = 12

// submit gives an item's next order, and reports whether the ledger has carried it out. A refusal holds the item.
// An error leaves the outcome unknown and the item as it is.
func (d *Desk) submit(it *Item, key string, give func() error) (done bool, _ error) {
	if time.Since(d.askedAt[key]) < roundsPerAsk*d.interval {
		return false, nil
	}
	delete(d.askedAt, key)
	switch err := give(); {
	case reasonOf(err) == joulev1.ErrorReason_ERROR_REASON_WAITING:
		it.Note, d.askedAt[key] = err.Error(), time.Now()
	case refusedForGood(err):
		it.Held = fmt.Sprint(ledgerRefuses, err)
	default:
		return err == nil, err
	}
	return false, d.Store.Save(it)
}

// refusedForGood reports whether repeating an order is of no use.
func refusedForGood(err error) bool {
	switch reasonOf(err) {
	case joulev1.ErrorReason_ERROR_REASON_INVALID, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, joulev1.ErrorReason_ERROR_REASON_EXISTS,
		joulev1.ErrorReason_ERROR_REASON_CONFLICT, joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT, joulev1.ErrorReason_ERROR_REASON_CLOSED,
		joulev1.ErrorReason_ERROR_REASON_OVERFLOW, joulev1.ErrorReason_ERROR_REASON_FORBIDDEN:
		return true
	default:
		return false
	}
}
