package failover

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// The reasons why a slot isn't moved on request.
var (
	// ErrNotLeader is returned where another server leads; nothing has happened.
	ErrNotLeader = errors.New("this server doesn't lead")
	// ErrNoSlot is returned where the pool has no such slot.
	ErrNoSlot = errors.New("no such slot")
	// ErrNoStandby is returned where nobody can take the slot now.
	ErrNoStandby = errors.New("no standby can take the slot")
	// ErrNotTaken is returned where the standby didn't take over in time.
	ErrNotTaken = errors.New("the standby didn't take over")
)

// errNotReconciled means that the leader has yet to look at the pool. After a recovery, it first waits for the hosts.
var errNotReconciled = errors.New("the pool isn't reconciled yet")

// moveWait bounds a requested move, not counting the time in which a fenced holder drains.
const moveWait = 10 * time.Second

// Request moves a pool's slot to the standby to, or to the best one if to is 0, and waits
// until the new holder runs. why is ledger.MovePromoted or ledger.MoveDrill. A standby that
// fails a drill is useless to its customer, so its lease is closed.
func (c *Controller) Request(ctx context.Context, id ledger.PoolID, number uint16, to ledger.LeaseID, why ledger.MoveReason) (Move, error) {
	tick := time.NewTicker(c.cfg.Tick)
	defer tick.Stop()
	at, epoch, err := c.requestMove(id, number, to, why)
	for errors.Is(err, errNotReconciled) {
		select {
		case <-tick.C:
			at, epoch, err = c.requestMove(id, number, to, why)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err != nil {
		return Move{}, err
	}
	c.wake()
	deadline := time.Now().Add(moveWait)
	for {
		moves := slices.DeleteFunc(c.Moves(id), func(m Move) bool { return m.Slot != number || m.Epoch <= epoch })
		over := len(moves) > 1 // the slot has moved on again
		if len(moves) > 0 && !moves[0].Runs.IsZero() {
			return moves[0], nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			over = true
		}
		if c.holderDrains(at, epoch) {
			if ctx.Err() != nil {
				c.cancelRequest(at)
				return Move{}, fmt.Errorf("slot %d: %w yet: one will once the holder has finished its requests", number, ErrNotTaken)
			}
			deadline = time.Now().Add(moveWait)
		}
		if over || time.Now().After(deadline) {
			c.cancelRequest(at)
			return Move{}, fmt.Errorf("slot %d: %w within %s%s", number, ErrNotTaken, moveWait, c.closeFailedDrill(moves))
		}
	}
}

// holderDrains says whether the holder of a slot's epoch is finishing its requests.
func (c *Controller) holderDrains(at ledger.SlotID, epoch uint32) bool {
	var row ledger.Slot
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) { row, _ = l.Slot(at) })
	h, _ := c.d.Witness.LastReport(row.Holder)
	return row.Epoch == epoch && h.Draining && !h.Silent(time.Now())
}

// closeFailedDrill closes the lease of a standby that failed a drill. It returns a suffix
// for the error message.
func (c *Controller) closeFailedDrill(moves []Move) string {
	if len(moves) == 0 || moves[0].Why != ledger.MoveDrill {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), moveWait)
	defer cancel()
	to := moves[0].To
	if _, err := c.d.Node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: &ledger.CloseLease{Lease: to, Reason: ledger.CloseOperator}}); err != nil {
		return fmt.Sprintf("; its lease L%d could not be ended: %v", to, err)
	}
	return fmt.Sprintf("; its lease L%d has ended", to)
}

// requestMove checks that a standby can take the slot, and marks the slot for the next
// reconciliation.
func (c *Controller) requestMove(id ledger.PoolID, number uint16, to ledger.LeaseID, why ledger.MoveReason) (at ledger.SlotID, epoch uint32, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaderSince.IsZero() {
		return 0, 0, ErrNotLeader
	}
	now := time.Now()
	rerr := c.d.Node.ReadHere(func(l *ledger.Ledger) {
		c.trackNewMembers(l) // the standby may have joined since the last tick
		for _, s := range l.SlotsOf(id, nil) {
			if row, _ := l.Slot(s); row.Number == number {
				at, epoch = s, row.Epoch
			}
		}
		awaitsReconciliation := c.pools[id] != nil && c.pools[id].due.IsZero()
		switch {
		case at != 0 && c.slots[at] == nil && awaitsReconciliation:
			err = errNotReconciled
		case at == 0 || c.slots[at] == nil:
			err = fmt.Errorf("%w: %d", ErrNoSlot, number)
		case pick(c.standbys(l, id, now), to) == nil:
			err = ErrNoStandby
			if to != 0 {
				err = fmt.Errorf("%w: lease L%d isn't a ready standby of this pool", ErrNoStandby, to)
			}
		default:
			c.requeue(l, at)
		}
	})
	if err = errors.Join(rerr, err); err == nil {
		s := c.slots[at]
		s.requested, s.to, s.backoffUntil = why, to, time.Time{}
	}
	return at, epoch, err
}

func (c *Controller) cancelRequest(at ledger.SlotID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.slots[at]; s != nil {
		s.requested, s.to = ledger.MoveUnsaid, 0
	}
}
