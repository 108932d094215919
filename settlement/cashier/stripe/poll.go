package stripe

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

// The cashier polls for payments that no event has announced. That is its evidence of a broken webhook:
// a refused event alone is none, since anybody can send one. Stripe limits reads, so polls are rare
// unless events are expected.
const (
	pollEvery     = time.Hour
	pollSoonEvery = time.Minute
	pollSoonFor   = 10 * time.Minute // after a session was opened or an event refused
	pollOverlap   = 2 * time.Hour    // in which most sessions are paid
)

// watch is what the provider knows of its webhook's health.
type watch struct {
	mu       sync.Mutex
	polled   time.Time
	expected time.Time
	accepted time.Time // the last event
	refusal  error     // of an event since then
	missed   string    // a payment that a poll has found since then
}

func (w *watch) expectEvents() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expected = time.Now()
}

func (w *watch) noteEvent(refusal error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refusal = refusal
	if refusal != nil {
		w.expected = time.Now()
		return
	}
	w.accepted, w.missed = time.Now(), ""
}

// startPoll returns the time of the last poll, if another is due.
func (w *watch) startPoll() (last time.Time, due bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	every := pollEvery
	if time.Since(w.expected) < pollSoonFor {
		every = pollSoonEvery
	}
	last = w.polled
	if time.Since(last) < every {
		return last, false
	}
	w.polled = time.Now()
	return last, true
}

func (w *watch) noteMissed(payment string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.accepted.Before(w.polled) {
		w.missed = payment
	}
}

func (w *watch) trouble() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.missed == "":
		return nil
	case w.refusal != nil:
		return fmt.Errorf("no valid webhook has announced %s: check stripe.webhook_secret_file (%w)", w.missed, w.refusal)
	}
	return fmt.Errorf("no webhook has announced %s: check the endpoint and its events at Stripe", w.missed)
}

// pollIfDue announces the recent payments of which Stripe has news.
func (p *Provider) pollIfDue(ctx context.Context, d *cashier.Desk) error {
	last, due := p.watch.startPoll()
	if !due {
		return nil
	}
	recent := query{desk: d, filter: createdSince(last.Add(-pollOverlap))}
	reversals, err := p.reversals(ctx, recent)
	if err != nil {
		return err
	}
	recent.filter.Set("status", "complete")
	deposits, err := p.deposits(ctx, recent)
	if err != nil {
		return err
	}
	return d.Store.Do(func(tx *cashier.Tx) {
		for _, payment := range withNews(tx, deposits, reversals) {
			if _, waits := announced.Get(tx, payment); !waits {
				announce(tx, payment)
				p.watch.noteMissed(payment)
			}
		}
	})
}

// withNews returns this cluster's payments of which the store lacks something.
func withNews(tx *cashier.Tx, deposits []cashier.Payment, reversals []reversal) []string {
	isNews := func(p cashier.Payment) bool { return !tx.Knows(p) }
	var payments []string
	for _, deposit := range deposits {
		if isNews(deposit) {
			payments = append(payments, deposit.Ref)
		}
	}
	for _, r := range reversals {
		if tx.Item(r.PaymentIntent) != nil && slices.ContainsFunc(append(r.dispute(), r.payments()...), isNews) {
			payments = append(payments, r.PaymentIntent)
		}
	}
	return payments
}
