package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// tickInterval is how often a server looks whether anything fell due.
const tickInterval = time.Second

// ticksMax is how many Ticks may follow one another at once, so that they leave
// room for other commands.
const ticksMax = 64

// runTicks proposes a Tick whenever this server leads and the ledger has
// something that is due by the time it would be stamped (rule F5), and so that
// refusals are forgotten: the ledger does nothing by the mere passing of time.
// Two leaders that both propose one do no harm: the second finds nothing to do.
func (n *Node) runTicks(ctx context.Context) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	began := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		// A Tick does a bounded part of what is due, so that another may follow
		// at once.
		for left := ticksMax; left > 0 && n.isDue((*ledger.Ledger).NextDue) && n.tick(ctx, &ledger.Tick{}); left-- {
		}
		if n.isDue((*ledger.Ledger).RefusalsDue) && n.allForget() {
			n.tick(ctx, &ledger.ForgetRefusals{})
		}
		if time.Since(began) >= forgetAfter {
			n.forget(ctx)
		}
	}
}

// forgetAfter is how long after its start a server leaves the ledger as it found it, so that data
// can be looked at without being changed, and hosts reconnect first.
const forgetAfter = time.Minute

// forget proposes the daily round of ledger.Forget. It begins only once every server knows the
// command, since nobody asks for it.
func (n *Node) forget(ctx context.Context) {
	for range ticksMax {
		if !n.isDue((*ledger.Ledger).ForgetDue) {
			return
		}
		n.machine.mu.RLock()
		began := n.machine.ledger.Forgets()
		n.machine.mu.RUnlock()
		if !began && n.peers != nil && !n.peers.AllApply(uint32(ledger.KindRecallLease)) {
			return
		}
		if !n.tick(ctx, &ledger.Forget{}) {
			return
		}
	}
}

// isDue says whether this server leads and a command has something to do.
func (n *Node) isDue(when func(*ledger.Ledger) (ledger.Time, bool)) bool {
	if !n.store.IsLeader() {
		return false
	}
	n.machine.mu.RLock()
	at, ok := when(n.machine.ledger)
	failed := n.machine.failed != nil
	n.machine.mu.RUnlock()
	return ok && !failed && at <= n.Now()
}

// allForget says whether all servers know how to forget refusals. Nobody asks
// for that command, so it must not stop a server of an older version that is
// only silent at the moment.
func (n *Node) allForget() bool {
	n.machine.mu.RLock()
	began := n.machine.ledger.RefusalsForgotten()
	n.machine.mu.RUnlock()
	return began || n.peers == nil || n.peers.AllApply(uint32(ledger.KindForgetRefusals))
}

// ReadCompact says whether every server can read compact usage records: then hosts may
// make such. Once they may, the log has some, and it stays so.
func (n *Node) ReadCompact() bool {
	if !n.compact.Load() && (n.peers == nil || n.peers.AllApply(uint32(ledger.KindCompactBatch))) {
		n.compact.Store(true)
	}
	return n.compact.Load()
}

// AllTakeOrders reports whether every server knows ledger.Order. Until then commands go
// without their giver's name, since an old server would stop at one.
func (n *Node) AllTakeOrders() bool {
	n.machine.mu.RLock()
	began := n.machine.ledger.OrderCount() > 0 || n.machine.ledger.RevisedTwice()
	n.machine.mu.RUnlock()
	return began || n.peers == nil || n.peers.AllApply(uint32(ledger.KindOrder))
}

// AllTakeTurns reports whether every server would release a held run as leader. That came with this kind of command.
func (n *Node) AllTakeTurns() bool {
	return n.peers == nil || n.peers.AllApply(uint32(ledger.KindUndoRevision))
}

// AllTakeLocations reports whether every server keeps jobs in their location. An older server can't
// apply a log that has a host's location, so it can't lead once there is one.
func (n *Node) AllTakeLocations() bool {
	if n.peers == nil || n.peers.AllApply(uint32(ledger.KindSetCountry)) {
		return true
	}
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	for id := range ledger.HostID(n.machine.ledger.HostCount()) {
		if at := n.machine.ledger.Location(id + 1); at.MeasuredAt != 0 || at.Country != "" {
			return true
		}
	}
	return false
}

// AllTakeWebSessions reports whether every server knows the commands of web sessions. Anybody
// may sign in, and that must not stop an old server that is away at the moment.
func (n *Node) AllTakeWebSessions() bool {
	n.machine.mu.RLock()
	began := n.machine.ledger.HadWebSessions()
	n.machine.mu.RUnlock()
	return began || n.peers == nil || n.peers.AllApply(uint32(ledger.KindEndWebSessions))
}

// tick proposes a command that has no key and says whether it was applied.
func (n *Node) tick(ctx context.Context, cmd ledger.Command) bool {
	res, err := n.Submit(ctx, ledger.Envelope{Command: cmd})
	if err == nil {
		err = res.Err()
	}
	if err != nil && !errors.Is(err, ErrShutdown) && !errors.Is(err, context.Canceled) {
		n.log.LogAttrs(ctx, slog.LevelWarn, "what is due waits", slog.Any("error", err))
	}
	return err == nil
}
