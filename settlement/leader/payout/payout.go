// Package payout builds suppliers' stakes from their earnings, and requests the payouts that they have made automatic.
package payout

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	interval = 10 * time.Second
	// buildEvery is how often earnings go into stakes. Each time adds an entry for each supplier that is building.
	buildEvery = time.Minute
)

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
	for built := (time.Time{}); ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		if time.Since(built) >= buildEvery {
			built = time.Now()
			if err := r.buildStakes(ctx); err != nil && ctx.Err() == nil {
				r.Log.Warn("can't add earnings to stakes", "error", err)
			}
		}
		if err := r.RequestDue(ctx); err != nil && ctx.Err() == nil {
			r.Log.Warn("can't request an automatic payout", "error", err)
		}
	}
}

func (r Requester) buildStakes(ctx context.Context) error {
	due := false
	if err := r.Node.ReadHere(func(l *ledger.Ledger) { due = l.StakesToBuild() }); err != nil || !due {
		return err
	}
	res, err := r.Node.Submit(ctx, ledger.Envelope{Command: &ledger.BuildStakes{}})
	return errors.Join(err, res.Err())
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
