package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Consistency says how fresh a read must be.
type Consistency int

const (
	// Consistent: everything acknowledged anywhere before the call is seen. The
	// leader asks a majority whether it still leads.
	Consistent Consistency = iota
	// Leader: as Consistent, on the leader's own word. A leader that was paused
	// or cut off may not know yet that it is none any more.
	Leader
	// Stale: what this server has, now.
	Stale
)

// readTimeout bounds how long a read waits for a leader.
const readTimeout = 10 * time.Second

// readPause is how long a read waits before it asks again where nothing says
// that the leader changed.
const readPause = 100 * time.Millisecond

type consistencyKey struct{}

// WithConsistency returns a context whose reads are as fresh as c says. Without
// it they are Consistent.
func WithConsistency(ctx context.Context, c Consistency) context.Context {
	return context.WithValue(ctx, consistencyKey{}, c)
}

func consistencyOf(ctx context.Context) Consistency {
	c, _ := ctx.Value(consistencyKey{}).(Consistency)
	return c
}

// Read runs fn on the ledger at a point that is as fresh as the context's
// Consistency says: by default it includes everything acknowledged before the
// call. On a follower that costs a question to the leader. fn must not keep the
// ledger, and must be quick: commands wait for it.
func (n *Node) Read(ctx context.Context, fn func(*ledger.Ledger) error) error {
	return n.ReadDigest(ctx, func(l *ledger.Ledger, _ ledger.Digest) error { return fn(l) })
}

// ReadDigest is Read with the digest of that very state.
func (n *Node) ReadDigest(ctx context.Context, fn func(*ledger.Ledger, ledger.Digest) error) error {
	if c := consistencyOf(ctx); c != Stale {
		if err := n.readPoint(ctx, c == Consistent); err != nil {
			return err
		}
	}
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	if n.machine.failed != nil {
		return fmt.Errorf("%w: %w", ErrFailed, n.machine.failed)
	}
	if unread := n.machine.unread(); unread > 0 && consistencyOf(ctx) == Stale {
		return fmt.Errorf("%w: %d blocks of its journal wait for a leader; `joule audit DATA_DIR` shows the balances in it", ErrUnread, unread)
	}
	return fn(n.machine.ledger, n.machine.digest)
}

// ReadHere runs fn on the ledger as this server has it, now. It never waits for another
// server.
func (n *Node) ReadHere(fn func(*ledger.Ledger)) error {
	return n.Read(WithConsistency(context.Background(), Stale), func(l *ledger.Ledger) error { fn(l); return nil })
}

// LeaderTerm returns the Raft term in which this server leads, or 0. It waits for the
// ledger's lock as a host's heartbeat does, so that package leader sees a stall as a pause.
// It is 0 until the journal's blocks are applied, so that no duty starts on an empty ledger.
func (n *Node) LeaderTerm() uint64 {
	if n.pendingResume() != nil {
		return 0
	}
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	if n.machine.unread() > 0 {
		return 0
	}
	return n.store.LeaderTerm()
}

// Follows says whether this server leads, or has heard the leader within d: then what it
// has is at most about as old.
func (n *Node) Follows(d time.Duration) bool {
	contact := n.store.LastContact()
	return contact >= 0 && contact <= d
}

// Now is the time that a command would have if this server's clock stamped it now.
func (n *Node) Now() ledger.Time {
	applied := n.appliedTime()
	if applied == 0 { // the ledger may not be loaded or restored yet, so the clock must not start here
		return ledger.Time(n.clock.wall().UnixMilli())
	}
	return n.clock.stamp(time.Now(), applied)
}

// awaitReplay returns once this server, which must lead, has applied the log that it found at its
// start. Until then its ledger looks older than it is, or new.
func (n *Node) awaitReplay(ctx context.Context) error {
	if n.replayed.Load() {
		return nil
	}
	if err := n.store.LeaderRead(ctx); err != nil {
		return err
	}
	n.replayed.Store(true)
	return nil
}

// ErrUnread is returned for a stale read on a server that has started and not yet
// applied what is in its journal: the ledger would look older than it is, or empty.
var ErrUnread = errors.New("this server has not read its data yet")

// unread is how many blocks of the journal are not applied yet; m.mu is held.
func (m *machine) unread() uint64 {
	last, _ := m.journal.Last()
	return last - min(last, m.block)
}

// readPoint returns nil at a moment at which this server has what the read
// must see.
func (n *Node) readPoint(ctx context.Context, verify bool) error {
	if n.peers == nil {
		return n.readHere(ctx, verify)
	}
	if n.outOfService() {
		return errNoLeader
	}
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, errNoLeader)
	defer cancel()
	return n.retry(ctx, func() error {
		if n.store.IsLeader() {
			return n.readHere(ctx, verify)
		}
		rounds := &n.leaderReads
		if verify {
			rounds = &n.verifiedReads
		}
		index, err := rounds.wait(ctx, func() (uint64, error) { return n.askIndex(verify) })
		if err != nil {
			return err
		}
		return n.store.WaitApplied(ctx, index)
	}, func(err error) bool { return !errors.Is(err, ErrFailed) && !errors.Is(err, ErrShutdown) })
}

func (n *Node) readHere(ctx context.Context, verify bool) error {
	if verify {
		return n.store.VerifyRead(ctx)
	}
	return n.store.LeaderRead(ctx)
}

// ReadIndex makes a read point on this server, which must lead, and returns
// the index that has all a read from it must see.
func (n *Node) ReadIndex(ctx context.Context, verify bool) (uint64, error) {
	if err := n.readHere(ctx, verify); err != nil {
		return 0, err
	}
	return n.store.CommandIndex(), nil
}

func (n *Node) askIndex(verify bool) (uint64, error) {
	ctx, cancel := context.WithTimeout(n.closing, readTimeout)
	defer cancel()
	id, addr := n.store.Leader()
	if addr == "" {
		return 0, &NotLeaderError{}
	}
	if id == n.store.ID() { // since now
		return n.ReadIndex(ctx, verify)
	}
	return n.peers.ReadIndex(ctx, addr, verify)
}

// rounds lets many callers share one question to the leader. An answer serves
// those who came before it was asked for.
type rounds struct {
	mu      sync.Mutex
	running bool
	next    *round
}

type round struct {
	done  chan struct{}
	index uint64
	err   error
}

func (r *rounds) wait(ctx context.Context, ask func() (uint64, error)) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	mine := r.next
	if !r.running {
		r.running = true
		go r.run(ask)
	}
	r.mu.Unlock()
	select {
	case <-mine.done:
		return mine.index, mine.err
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (r *rounds) run(ask func() (uint64, error)) {
	for {
		r.mu.Lock()
		current := r.next
		r.next = nil
		if current == nil {
			r.running = false
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		current.index, current.err = ask()
		close(current.done)
	}
}
