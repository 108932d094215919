// Package notify tells receivers of alerts and payouts. The ledger keeps what each was told and
// hasn't taken yet, so a new leader neither repeats nor loses a message. A leader keeps only timers.
package notify

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/overview"
)

// interval is the time between two rounds.
const interval = 20 * time.Second

// Node is the ledger on the Raft log.
type Node interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Notifier is a duty of the leader.
type Notifier struct {
	Node Node
	News func(ctx context.Context, party ledger.Party, name string) (overview.News, error)
	Send func(ctx context.Context, to *ledger.Receiver, m ledger.Message) error
	Log  *slog.Logger
}

// term is a Notifier's state while this server leads.
type term struct {
	Notifier
	watches    map[uint32]*watch // by receiver
	deliveries map[uint32]*delivery
	relaySlots chan struct{}
	sending    sync.WaitGroup
}

func (n Notifier) newTerm() *term {
	return &term{Notifier: n, watches: map[uint32]*watch{}, deliveries: map[uint32]*delivery{}, relaySlots: make(chan struct{}, relayConnections)}
}

// Run queues and sends messages until ctx ends.
func (n Notifier) Run(ctx context.Context) {
	t := n.newTerm()
	defer t.sending.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		if err := t.round(ctx, time.Now()); err != nil && ctx.Err() == nil {
			n.Log.Warn("can't queue a notification", "error", err)
		}
	}
}

// round looks at every receiver once, and returns the first error. It doesn't wait for deliveries.
func (t *term) round(ctx context.Context, now time.Time) error {
	var receivers []ledger.Receiver
	first := t.Node.Read(ctx, func(l *ledger.Ledger) error {
		for id := range l.ReceiverCount() {
			r, _ := l.Receiver(id + 1)
			receivers = append(receivers, r)
		}
		return nil
	})
	for _, r := range receivers {
		if r.Removed {
			delete(t.watches, r.ID)
			delete(t.deliveries, r.ID)
			continue
		}
		queued, err := t.queue(ctx, &r, now)
		if first == nil {
			first = err
		}
		if queued || len(r.Outbox) > 0 {
			t.startDelivery(ctx, r.ID, now)
		}
	}
	return first
}

func (t *term) submit(ctx context.Context, cmd ledger.Command) error {
	res, err := t.Node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: cmd})
	if err != nil {
		return err
	}
	return res.Err()
}
