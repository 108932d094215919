// Package rollout is the leader's part in starting and stopping the members of pools. It grants
// overtime to members that run without a slot (rule S4), and tells hosts which starting members
// Nomad no longer wants (rule D1).
package rollout

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// Node is the replicated ledger.
type Node interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
	Now() ledger.Time
}

// Nomad says what it wants of an allocation's task.
type Nomad interface {
	Member(ctx context.Context, alloc, task string) (_ nomad.Rollout, wanted bool, _ error)
}

// Controller does that work.
type Controller struct {
	Node    Node
	Nomad   Nomad
	Witness *witness.Witness
	Tell    func(ledger.HostID, witness.Place)
	Log     *slog.Logger

	polls map[ledger.LeaseID]poll // releaseUnwanted's alone
}

// poll is when a member was first seen unready, and when Nomad is next asked about it.
type poll struct{ since, next time.Time }

const (
	every   = 500 * time.Millisecond
	pollMax = 5 * time.Second
	// overtimeSlice is how far ahead overtime is granted. It is extended when half is left.
	overtimeSlice = time.Minute
)

// Run is a duty of the leader. Each of its two tasks has a goroutine, so that a slow Nomad delays no bill.
func (c *Controller) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, duty := range []func(context.Context, time.Time){c.grantOvertime, c.releaseUnwanted} {
		wg.Go(func() {
			for {
				select {
				case now := <-time.After(every):
					duty(ctx, now)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	wg.Wait()
}

// leases returns the open leases of those members that are heard and match.
func (c *Controller) leases(now time.Time, match func(*witness.Heard) bool) (out []ledger.Lease) {
	known := c.Witness.Reports()
	_ = c.Node.ReadHere(func(l *ledger.Ledger) { // it fails only while the server ends
		for i := range known {
			if h := &known[i]; !h.Ended && !h.Silent(now) && match(h) {
				if le, ok := l.Lease(h.Lease); ok && le.Reason == ledger.CloseNone {
					out = append(out, le)
				}
			}
		}
	})
	return out
}

// grantOvertime begins or extends the overtime of members whose hosts ask for it, up to the
// job's limit: a host can't earn for ever by saying that a task is still starting, nor at all
// while the customer sees it as standing by.
func (c *Controller) grantOvertime(ctx context.Context, now time.Time) {
	for _, le := range c.leases(now, func(h *witness.Heard) bool { return h.Overtime && (!h.Ready || h.Trial || h.Draining || h.Leaving) }) {
		if le.Slot != 0 || !c.overtimeDue(ctx, &le) {
			continue
		}
		res, err := c.Node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: &ledger.GrantOvertime{Lease: le.ID, Ms: uint64(overtimeSlice.Milliseconds())}})
		if err == nil {
			err = res.Err()
		}
		if err != nil {
			c.Log.LogAttrs(ctx, slog.LevelDebug, "overtime isn't granted, this is tried again", slog.Uint64("lease", uint64(le.ID)), slog.Any("error", err))
		}
	}
}

func (c *Controller) overtimeDue(ctx context.Context, le *ledger.Lease) bool {
	var t ledger.Tenure
	_ = c.Node.ReadHere(func(l *ledger.Ledger) { t, _ = l.Overtime(le.ID) })
	now := c.Node.Now()
	left, granted := time.Duration(t.Until-now)*time.Millisecond, time.Duration(now-t.From)*time.Millisecond
	switch {
	case t.Epoch == 0:
		return true
	case left > overtimeSlice/2:
		return false
	case granted < nomad.OvertimeLeast:
		return true
	}
	r, _, err := c.Nomad.Member(ctx, le.Alloc, le.Task)
	return err == nil && granted < r.Overtime
}

// releaseUnwanted tells the hosts of unready members when Nomad wants these stopped. A driver
// holds the start of such a task back, and Nomad can't stop a task that hasn't started.
func (c *Controller) releaseUnwanted(ctx context.Context, now time.Time) {
	polls := map[ledger.LeaseID]poll{}
	for _, le := range c.leases(now, func(h *witness.Heard) bool { return !h.Ready && !h.Leaving }) {
		p, seen := c.polls[le.ID]
		switch {
		case !seen: // most are ready before the next look
			p.since = now
		case !now.Before(p.next):
			p.next = now.Add(min(now.Sub(p.since)/10, pollMax))
			if _, wanted, err := c.Nomad.Member(ctx, le.Alloc, le.Task); err == nil && !wanted {
				c.Tell(le.Host, witness.Place{Lease: le.ID, Unwanted: true})
			}
		}
		polls[le.ID] = p
	}
	c.polls = polls
}
