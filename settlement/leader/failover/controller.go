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
	// Ask asks every server with a vote, this one too. answers has those that came.
	Ask func(ctx context.Context, questions []witness.Question) (answers [][]witness.Answer, voters int)
	// LeaderSince returns from when this server has led without a longer pause.
	LeaderSince func(pauseMax time.Duration) time.Time
	// Steady is for how long the list of servers with a vote has been the same.
	Steady func() time.Duration
	// Tell sends a host word of a member's new place, as far as this server can.
	Tell func(host ledger.HostID, p witness.Place)
}

// Controller moves slots.
type Controller struct {
	cfg     Config
	d       Deps
	log     *slog.Logger
	woken   chan struct{}
	changes *witness.Subscription
	doing   sync.WaitGroup

	mu    sync.Mutex
	next  uint32 // number of the first member that it doesn't know
	pools map[ledger.PoolID]*pool
	slots map[ledger.SlotID]*slot
	since time.Time // from which on it watches without a break; zero: it doesn't lead
	cool  map[ledger.HostID]time.Time
	crowd crowd
	asks  bool // a round of questions is on its way
	moves history
	taken map[ledger.LeaseID]*Move // of whom it isn't known yet that they run

	counts map[ledger.MoveReason]Moved
}

// pool is one with open members.
type pool struct {
	members  []ledger.LeaseID
	due      time.Time // it needs no look before, unless something is heard of it
	size     uint16    // that it had when Rest was called
	spared   []ledger.LeaseID
	spreadAt time.Time // when its spread is looked at next
}

// again is after how long a pool is looked at again that lacks something, and otherwise
// waits for news.
const again = 50 * time.Millisecond

// slot is what is going on with one.
type slot struct {
	epoch  uint32 // of which the rest is
	busy   bool   // a command is on its way
	why    ledger.MoveReason
	want   ledger.MoveReason // of a move that was asked for: ledger.MovePromoted, MoveDrill or MoveSpread
	to     ledger.LeaseID    // who is to have it; 0: the best
	pinned bool              // somebody has promoted its holder, so it isn't moved for the spread
	rests  bool              // its holder isn't needed, as long as its pool has more than it is to have
	asked  time.Time         // since when the holder is asked to give it up; zero: it isn't
	spared time.Time         // until when it isn't asked again
	seen   time.Time         // when its holder was first looked at
	move   Move
	terms  []witness.Answer // of the servers, as of got
	voters int
	got    time.Time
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
	c.next, c.since = 1, time.Time{}
	c.pools, c.slots, c.cool = map[ledger.PoolID]*pool{}, map[ledger.SlotID]*slot{}, map[ledger.HostID]time.Time{}
	c.crowd, c.taken = crowd{}, map[ledger.LeaseID]*Move{}
}

// Run is a duty of the leader: it moves slots until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	tick := time.NewTicker(c.cfg.Tick)
	defer tick.Stop()
	defer c.reset()
	defer c.doing.Wait()
	for {
		c.look(ctx)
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

// stir has a slot's pool looked at now; mu is held.
func (c *Controller) stir(l *ledger.Ledger, at ledger.SlotID) {
	if row, ok := l.Slot(at); ok && c.pools[row.Pool] != nil {
		c.pools[row.Pool].due = time.Time{}
	}
	c.wake()
}

// pauseMax is the longest pause of this server after which a host's silence still counts.
const pauseMax = 150 * time.Millisecond

// look does what there is to do.
func (c *Controller) look(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.since = c.d.LeaderSince(pauseMax)
	news := c.changes.Drain()
	var steps []step
	var questions []witness.Question
	f := facts{watching: now.Sub(c.since), now: c.d.Node.Now(), steady: c.d.Steady()}
	err := c.d.Node.ReadHere(func(l *ledger.Ledger) {
		c.follow(l)
		for _, m := range news {
			c.runs(m)
			if at, ok := l.Place(m); ok && c.pools[at.Pool] != nil {
				c.pools[at.Pool].due = time.Time{}
			}
		}
		for id, p := range c.pools {
			if now.Before(p.due) || !c.alive(l, id, p) {
				continue
			}
			s, q := c.judge(l, id, p, &f, now)
			steps, questions = append(steps, s...), append(questions, q...)
		}
	})
	if err != nil {
		return // this server is about to end
	}
	for _, s := range steps {
		c.start(ctx, s)
	}
	if len(questions) > 0 && !c.asks {
		c.asks = true
		c.doing.Go(func() { c.ask(ctx, questions) })
	}
}

// follow takes note of leases that were opened in pools.
func (c *Controller) follow(l *ledger.Ledger) {
	for ; c.next <= l.MemberCount(); c.next++ {
		id := l.MemberLease(c.next)
		if p, ok := l.Place(id); ok && !p.Closed {
			if c.pools[p.Pool] == nil {
				c.pools[p.Pool] = &pool{}
			}
			c.pools[p.Pool].members = append(c.pools[p.Pool].members, id)
			c.pools[p.Pool].due = time.Time{}
		}
	}
}

// alive forgets a pool's members that have ended, and the pool with the last one.
func (c *Controller) alive(l *ledger.Ledger, id ledger.PoolID, p *pool) bool {
	p.members = slices.DeleteFunc(p.members, func(m ledger.LeaseID) bool {
		at, _ := l.Place(m)
		if at.Closed {
			delete(c.taken, m)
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

// silent says whether a member was not heard for longer than its heartbeats should take.
func (c *Controller) silent(h *witness.Heard, now time.Time) bool {
	return now.Sub(h.At) > c.patience(h)
}

// patience is for how long a member may say nothing: longer where its host asks for longer
// terms, since its own heartbeats are irregular.
func (c *Controller) patience(h *witness.Heard) time.Duration { return max(c.cfg.Suspect, h.Term/2) }

// ask has every server say what it knows of holders.
func (c *Controller) ask(ctx context.Context, questions []witness.Question) {
	const questionsMax = 1000
	questions = questions[:min(len(questions), questionsMax)]
	ctx, cancel := context.WithTimeout(ctx, max(c.cfg.Suspect, 100*time.Millisecond))
	defer cancel()
	answers, voters := c.d.Ask(ctx, questions)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asks = false
	now := time.Now()
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		for i, q := range questions {
			s := c.slots[q.Slot]
			if s == nil || s.epoch != q.Epoch {
				continue
			}
			s.terms, s.voters, s.got = nil, voters, now
			for _, a := range answers {
				s.terms = append(s.terms, a[i])
			}
			c.stir(l, q.Slot)
		}
	})
}
