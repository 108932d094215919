// Package payout requests the payouts that suppliers have made automatic.
package payout

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

const interval = 10 * time.Second

// Node is the ledger on the Raft log.
type Node interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Requester is a duty of the leader.
type Requester struct {
	Node Node
	Log  *slog.Logger
}

// Run requests what is due until ctx ends.
func (r Requester) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		if err := r.RequestDue(ctx); err != nil && ctx.Err() == nil {
			r.Log.Warn("can't request an automatic payout", "error", err)
		}
	}
}

// RequestDue makes one pass. The ledger checks each request again, so a repeat does no harm.
func (r Requester) RequestDue(ctx context.Context) error {
	var due []ledger.PayoutAddress
	if err := r.Node.ReadHere(func(l *ledger.Ledger) { due = l.DuePayouts() }); err != nil {
		return err
	}
	var failures []error // one account's failure doesn't stop the others
	for _, a := range due {
		res, err := r.Node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: &ledger.RequestDuePayout{Account: a.Account}})
		failures = append(failures, err, res.Err())
	}
	return errors.Join(failures...)
}
