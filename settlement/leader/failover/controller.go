package failover

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// Node is the replicated ledger.
type Node interface {
	// ReadHere runs fn on the ledger as this server has it.
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
	Now() ledger.Time
}

// Deps are what a controller works with.
type Deps struct {
	Node    Node
	Witness *witness.Witness
	// Ask queries every voting server, including this one, and returns the answers that came.
	Ask func(ctx context.Context, questions []witness.Question) (answers [][]witness.Answer, voters int)
	// LeaderSince returns from when this server has led without a longer pause.
	LeaderSince func(pauseMax time.Duration) time.Time
	// HostsReturning reports whether many hosts are still connecting after this server's start. It may be nil.
	HostsReturning func() bool
	// VotersStableFor returns how long the list of voting servers has been unchanged.
	VotersStableFor func() time.Duration
	// RoundTrip returns how long it takes to hear from a majority of the servers. It may be nil.
	RoundTrip func() time.Duration
	// Notify sends a member's new place to its host, if the host is connected to this server.
	Notify func(host ledger.HostID, p witness.Place)
	// ServingCost returns what it costs extra to have a member serve. It may be nil.
	ServingCost func(l *ledger.Ledger, member ledger.LeaseID) float64
	// FellSilent is told of each host that loses a slot by its own fault. It may be nil.
	FellSilent func(host ledger.HostID)
}

// Controller moves slots.
type Controller struct {
	cfg      Config
	d        Deps
	log      *slog.Logger
	woken    chan struct{}
	changes  *witness.Subscription
	inFlight sync.WaitGroup

	mu           sync.Mutex
	nextMember   uint32 // the first member of the ledger that isn't tracked yet
	pools        map[ledger.PoolID]*pool
	slots        map[ledger.SlotID]*slot
	leaderSince  time.Time // without a pause; zero: this server doesn't lead
	coolOffUntil map[ledger.HostID]time.Time
	silences     silences
	roundTrip    time.Duration // to a majority of the servers
	querying     bool          // a query to the servers is in flight
	moves        history
	unconfirmed  map[ledger.LeaseID]*Move // moves whose new holder hasn't been heard running yet

	counts map[ledger.MoveReason]Moved
}

// pool is the controller's state for a pool with open members.
type pool struct {
	members  []ledger.LeaseID
	due      time.Time // when to reconcile it next, unless a member changes first
	size     uint16    // its number of slots at the last SetSurplus
	surplus  []ledger.LeaseID
	spreadAt time.Time // when its spread is looked at next

	memoBusy   bool      // a change of its memo is being committed
	memoEpoch  uint32    // the highest that has asked for one
	memoPaidAt time.Time // when its changes so far would be over, at one each memoEvery
}

// retryInterval is how often a pool is reconciled while one of its slots needs attention.
const retryInterval = 50 * time.Millisecond

// slot is the controller's state for one epoch of a slot.
type slot struct {
	epoch        uint32
	busy         bool // a command is being committed
	why          ledger.MoveReason
	requested    ledger.MoveReason // the reason of a requested move: MovePromoted, MoveDrill, MoveSpread or MoveCheaper
	to           ledger.LeaseID    // the requested successor; 0: the best standby
	pinned       bool              // somebody has promoted its holder, so it isn't moved for the spread
	surplus      bool              // the holder releases it if the pool has too many holders
	releaseAsked time.Time         // when the holder was asked to release it; zero: it wasn't
	backoffUntil time.Time         // the holder isn't asked again before
	seen         time.Time         // when this epoch was first seen
	move         Move
	answers      []witness.Answer // the servers' answers about the holder
	voters       int
	askedAt      time.Time
	answeredAt   time.Time
}

// New returns a controller; Run makes it work. It refuses times that aren't safe.
func New(cfg Config, d Deps, log *slog.Logger) (*Controller, error) {
	if err := cfg.check(); err != nil {
		return nil, fmt.Errorf("failover of slots: %w", err)
	}
	c := &Controller{cfg: cfg, d: d, log: log, changes: d.Witness.Subscribe(), woken: make(chan struct{}, 1), counts: map[ledger.MoveReason]Moved{}}
	c.reset()
	return c, nil
}

// reset drops the state of a leadership. The history of moves stays.
func (c *Controller) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nextMember, c.leaderSince = 1, time.Time{}
	c.pools, c.slots, c.coolOffUntil = map[ledger.PoolID]*pool{}, map[ledger.SlotID]*slot{}, map[ledger.HostID]time.Time{}
	c.silences, c.unconfirmed = silences{}, map[ledger.LeaseID]*Move{}
}

// Run is a duty of the leader: it moves slots until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	tick := time.NewTicker(c.cfg.Tick)
	defer tick.Stop()
	defer c.reset()
	defer c.inFlight.Wait()
	for {
		c.reconcile(ctx)
		select {
		case <-tick.C:
		case <-c.changes.Changed():
		case <-c.woken:
		case <-ctx.Done():
			return
		}
	}
}

func (c *Controller) wake() {
	select {
	case c.woken <- struct{}{}:
	default:
	}
}

// requeue schedules a slot's pool for reconciliation at once; mu is held.
func (c *Controller) requeue(l *ledger.Ledger, at ledger.SlotID) {
	if row, ok := l.Slot(at); ok && c.pools[row.Pool] != nil {
		c.pools[row.Pool].due = time.Time{}
	}
	c.wake()
}

// pauseMax is the longest pause of this server after which a host's silence still counts.
const pauseMax = 150 * time.Millisecond

// reconcile plans the steps of every pool that is due, and starts their commands and
// queries in the background.
func (c *Controller) reconcile(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.leaderSince = c.d.LeaderSince(pauseMax)
	if c.d.RoundTrip != nil {
		c.roundTrip = c.d.RoundTrip()
	}
	news := c.changes.Drain()
	var steps []step
	var questions []witness.Question
	f := round{ledFor: now.Sub(c.leaderSince), now: c.d.Node.Now(), votersStable: c.d.VotersStableFor(),
		returning: c.d.HostsReturning != nil && c.d.HostsReturning()}
	err := c.d.Node.ReadHere(func(l *ledger.Ledger) {
		c.trackNewMembers(l)
		for _, m := range news {
			c.confirmMove(m)
			if at, ok := l.Place(m); ok && c.pools[at.Pool] != nil {
				c.pools[at.Pool].due = time.Time{}
			}
		}
		if c.d.Witness.Reconnecting(l) {
			return // the members that held the slots last may not have reported yet
		}
		for _, id := range c.duePools(now) {
			p := c.pools[id]
			if !c.pruneMembers(l, id, p) {
				continue
			}
			s, q := c.planPool(l, id, p, &f, now)
			c.commitMemo(ctx, l, p, now)
			steps, questions = append(steps, s...), append(questions, q...)
		}
	})
	if err != nil {
		return // this server is about to end
	}
	for _, s := range steps {
		c.startStep(ctx, s)
	}
	if len(questions) > 0 && !c.querying {
		c.querying = true
		// A query may not have room for all, so the slots that have waited longest go first.
		slices.SortStableFunc(questions, func(a, b witness.Question) int { return c.slots[a.Slot].askedAt.Compare(c.slots[b.Slot].askedAt) })
		c.inFlight.Go(func() { c.queryServers(ctx, questions) })
	}
}

// duePools returns the pools to reconcile, by their ids. The order matters, because one pool's
// holder can reveal a mass failure that keeps the next pool's slot in place.
func (c *Controller) duePools(now time.Time) (ids []ledger.PoolID) {
	for id, p := range c.pools {
		if !now.Before(p.due) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// trackNewMembers adds the leases that have joined pools since the last call.
func (c *Controller) trackNewMembers(l *ledger.Ledger) {
	for ; c.nextMember <= l.MemberCount(); c.nextMember++ {
		id := l.MemberLease(c.nextMember)
		if p, ok := l.Place(id); ok && !p.Closed {
			if c.pools[p.Pool] == nil {
				c.pools[p.Pool] = &pool{}
			}
			c.pools[p.Pool].members = append(c.pools[p.Pool].members, id)
			c.pools[p.Pool].due = time.Time{}
		}
	}
}

// pruneMembers drops a pool's closed leases, and the pool with its last one. It reports
// whether any member is left.
func (c *Controller) pruneMembers(l *ledger.Ledger, id ledger.PoolID, p *pool) bool {
	p.members = slices.DeleteFunc(p.members, func(m ledger.LeaseID) bool {
		at, _ := l.Place(m)
		if at.Closed {
			delete(c.unconfirmed, m)
		}
		return at.Closed
	})
	if len(p.members) > 0 {
		return true
	}
	for _, s := range l.SlotsOf(id, nil) {
		delete(c.slots, s)
	}
	delete(c.pools, id)
	return false
}

// silent reports whether a member's heartbeat is overdue enough to suspect it.
func (c *Controller) silent(h *witness.Heard, now time.Time) bool {
	return now.Sub(h.At) > c.suspectAfter(h)
}

// suspectAfter returns how long a member may be silent. Its slot can't move before its term has
// expired, so it gets all of the term that the suspension doesn't need: a query, a commit and
// another query.
func (c *Controller) suspectAfter(h *witness.Heard) time.Duration {
	return max(c.cfg.Suspect, h.Term/2, h.Term-c.cfg.Suspect-3*c.roundTrip)
}

// queryServers asks every server when it last heard the suspected holders and when their
// terms expire. It stores the answers and requeues the slots.
func (c *Controller) queryServers(ctx context.Context, questions []witness.Question) {
	const questionsMax = 1000
	questions = questions[:min(len(questions), questionsMax)]
	ctx, cancel := context.WithTimeout(ctx, queryTimeMax)
	defer cancel()
	asked := time.Now()
	answers, voters := c.d.Ask(ctx, questions)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.querying = false
	now := time.Now()
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		for i, q := range questions {
			s := c.slots[q.Slot]
			if s == nil || s.epoch != q.Epoch {
				continue
			}
			s.answers, s.voters, s.askedAt, s.answeredAt = nil, voters, asked, now
			for _, a := range answers {
				s.answers = append(s.answers, a[i])
			}
			c.requeue(l, q.Slot)
		}
	})
}
