package notify

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	sendTimeout      = 30 * time.Second
	backoffMax       = time.Hour
	relayConnections = 8 // at once; relays refuse many
)

// delivery is the state of sending to one receiver. While busy, its goroutine owns the other fields.
type delivery struct {
	busy     atomic.Bool
	failures int // in a row
	retryAt  time.Time
	taken    uint64 // a message that isn't sent again though the ledger may not know yet
}

// startDelivery gives each receiver a goroutine, so that a dead one holds nobody up.
func (t *term) startDelivery(ctx context.Context, id uint32, now time.Time) {
	d := cmp.Or(t.deliveries[id], &delivery{})
	t.deliveries[id] = d
	if d.busy.Load() || now.Before(d.retryAt) {
		return
	}
	d.busy.Store(true)
	t.sending.Go(func() {
		defer d.busy.Store(false)
		if err := t.deliver(ctx, id, d); err != nil && ctx.Err() == nil {
			d.retryAt = now.Add(min(interval<<min(d.failures, 10), backoffMax))
			d.failures++
			t.Log.Warn("a notification wasn't taken", "receiver", id, "retry_at", d.retryAt, "error", err)
		}
	})
}

// deliver sends a receiver's messages until none is left or one fails.
func (t *term) deliver(ctx context.Context, id uint32, d *delivery) error {
	for {
		var r ledger.Receiver
		if err := t.Node.Read(ctx, func(l *ledger.Ledger) error { r, _ = l.Receiver(id); return nil }); err != nil || len(r.Outbox) == 0 {
			return err
		}
		if d.taken == 0 {
			m := r.Outbox[d.failures%len(r.Outbox)] // in turns, or one that is always refused would block the rest
			if err := t.send(ctx, &r, m); err != nil {
				return err
			}
			d.taken = m.Number
		}
		if err := t.submit(ctx, &ledger.AckMessage{Receiver: id, Number: d.taken}); err != nil {
			return err
		}
		d.taken, d.failures = 0, 0
	}
}

func (t *term) send(ctx context.Context, r *ledger.Receiver, m ledger.Message) error {
	if r.Channel == ledger.ChannelMail {
		t.relaySlots <- struct{}{}
		defer func() { <-t.relaySlots }()
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	return t.Send(ctx, r, m)
}
