package capacity

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

// Node is the replicated ledger.
type Node interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Jobs reads and sets the counts of Nomad's task groups.
type Jobs interface {
	Group(ctx context.Context, namespace, job, group string) (*nomad.Group, error)
	Scale(ctx context.Context, namespace, job, group string, count *int, index uint64, why string) error
}

// Demand is what users ask of a pool's service.
type Demand struct {
	Load
	WebSockets float64                   // open now; Load leaves them out
	Leases     map[ledger.LeaseID]uint32 // requests in flight, by member
}

// Deps are what a controller works with.
type Deps struct {
	Node     Node
	Witness  *witness.Witness
	Jobs     Jobs
	Services func() []*services.Service
	// Demand returns a pool's load; false if no gateway reports it.
	Demand func(ledger.PoolID) (Demand, bool)
	// DemandChanged receives a value when DemandedPools has pools with a new load to return.
	DemandChanged <-chan struct{}
	DemandedPools func() []ledger.PoolID
	// Drain stops gateways from sending new requests to the members. Release lets the members
	// give up their slots while the pool has too many holders.
	Drain, Release func(ledger.PoolID, []ledger.LeaseID)
	// MostOf returns how many of want tasks a job's quota allows. It may be nil.
	MostOf func(ctx context.Context, job nomad.JobID, want int) (int, error)
}

// interval is how often all pools are reconciled.
const interval = time.Second

// Controller gives pools their size.
type Controller struct {
	d        Deps
	log      *slog.Logger
	inFlight sync.WaitGroup

	debounced chan ledger.PoolID // pools whose new count may go to Nomad now

	mu            sync.Mutex
	pools         map[ledger.PoolID]*pool
	failures      failureStats
	refusalLogged bool   // that Nomad forbids scaling
	lastError     string // the last logged failure to resize a pool
}

// New returns a controller; Run makes it work.
func New(d Deps, log *slog.Logger) *Controller {
	return &Controller{d: d, log: log, pools: map[ledger.PoolID]*pool{}, failures: newFailureStats(), debounced: make(chan ledger.PoolID, 100)}
}

// Run is a duty of the leader: it sizes the pools until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	defer c.reset()
	defer c.inFlight.Wait()
	for {
		var some map[ledger.PoolID]bool // nil: all
		select {
		case <-tick.C:
		case id := <-c.debounced:
			some = map[ledger.PoolID]bool{id: true}
		case <-c.d.DemandChanged:
			some = map[ledger.PoolID]bool{}
			for _, id := range c.d.DemandedPools() {
				some[id] = true
			}
		case <-ctx.Done():
			return
		}
		c.reconcile(ctx, time.Now(), some)
	}
}

// reset drops all state, and lets gateways use the surplus members again: the next leader
// chooses its own.
func (c *Controller) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropPoolsExcept(nil)
	c.failures = newFailureStats()
}

// reconcile resizes the pools in some, or all pools if some is nil.
func (c *Controller) reconcile(ctx context.Context, now time.Time, some map[ledger.PoolID]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.autoscaled(c.d.Services())
	if some == nil {
		c.dropPoolsExcept(all)
		_ = c.d.Node.ReadHere(func(l *ledger.Ledger) { c.failures.observe(l, c.d.Witness.Reports(), now) })
	}
	for _, s := range all {
		if some != nil && !some[s.Pool] {
			continue
		}
		p := c.pools[s.Pool]
		if p == nil {
			p = &pool{}
			c.pools[s.Pool] = p
		}
		c.resizePool(ctx, p, s, now)
	}
}

// autoscaled returns the services that have a scaling policy, or once had one.
func (c *Controller) autoscaled(all []*services.Service) (out []*services.Service) {
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		for _, s := range all {
			if p, _ := l.Pool(s.Pool); s.Scaling != nil || p.Sized {
				out = append(out, s)
			}
		}
	})
	return out
}

// dropPoolsExcept forgets the pools that aren't listed, and ends the draining of their
// members.
func (c *Controller) dropPoolsExcept(all []*services.Service) {
	kept := make(map[ledger.PoolID]bool, len(all))
	for _, s := range all {
		kept[s.Pool] = true
	}
	for id := range c.pools {
		if !kept[id] {
			c.d.Drain(id, nil)
			c.d.Release(id, nil)
			delete(c.pools, id)
		}
	}
}

// resizePool computes a pool's size from its load, and applies it to the ledger and to
// Nomad; mu is held.
func (c *Controller) resizePool(ctx context.Context, p *pool, s *services.Service, now time.Time) {
	var row ledger.Pool
	var members []member
	if c.d.Node.ReadHere(func(l *ledger.Ledger) {
		row, _ = l.Pool(s.Pool)
		members = membersOf(l, c.d.Witness, s)
	}) != nil {
		return // this server is about to end
	}
	p.recordStartupTimes(members, now)
	d, known := c.d.Demand(s.Pool)
	if s.Scaling == nil { // it had a policy once
		p.size, p.computed, p.unknown = Size{Active: int(s.Active)}, false, false
		c.applySlots(ctx, p, s, &row, members, d.Leases, now)
		return
	}
	if !known {
		if !p.computed {
			p.size = Size{Active: int(row.Slots), Count: len(members)}
		}
		p.unknown, p.trend = true, Trend{}
		return
	}
	p.unknown = false
	if s.MaxWebSockets > 0 { // a task with all its WebSockets counts as one with all its requests
		sockets := d.WebSockets * float64(s.MaxConcurrency) / float64(s.MaxWebSockets)
		d.Now, d.Mean = d.Now+sockets, d.Mean+sockets
	}
	active := int(row.Slots)
	if p.computed {
		active = p.size.Active // without the temporary slots for handovers
	}
	p.size = p.trend.Size(now, &Pool{Policy: *s.Scaling, Active: active, Empty: len(members) == 0, Share: largestSupplierShare(members), Risk: c.failures.risk(members, p.replacementTime()),
		gpuTasks: readyWithGPUs(members), isPinned: now.Sub(p.scale.pinnedAt) < refusedPause}, d.Load)
	p.computed = true
	c.applySlots(ctx, p, s, &row, members, d.Leases, now)
	c.applyCount(ctx, p, s, members, now)
}

// applySlots writes a pool's number of slots to the ledger, and drains its surplus members.
func (c *Controller) applySlots(ctx context.Context, p *pool, s *services.Service, row *ledger.Pool, members []member, busy map[ledger.LeaseID]uint32, now time.Time) {
	slots := p.chooseSurplus(members, busy, now)
	if !row.Sized || slots != int(row.Slots) {
		c.submit(ctx, s, slots)
	}
	c.d.Drain(s.Pool, p.drainingLeases(false, now))
	c.d.Release(s.Pool, p.drainingLeases(true, now))
}

// submit commits a pool's number of slots. The next reconciliation retries a failure.
func (c *Controller) submit(ctx context.Context, s *services.Service, slots int) {
	inTime, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	res, err := c.d.Node.Submit(inTime, ledger.Envelope{Key: rand.Text(), Command: &ledger.SizePool{Pool: s.Pool, Slots: uint16(slots)}})
	if err == nil {
		err = res.Err()
	}
	if err == nil {
		c.lastError = ""
	} else if c.lastError != err.Error() {
		c.lastError = err.Error()
		c.log.LogAttrs(ctx, slog.LevelWarn, "a pool can't be sized, this is tried again", slog.Uint64("pool", uint64(s.Pool)), slog.Any("error", err))
	}
}

// Sized returns a pool's size and the reason for it. ok is false if the pool has no policy,
// or this server doesn't lead.
func (c *Controller) Sized(id ledger.PoolID) (size Size, why string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[id]
	if p == nil || !p.computed && !p.unknown {
		return Size{}, "", false
	}
	why = p.size.Why()
	if p.unknown {
		why = "no gateway says what its service has to do: it stays as it is"
	}
	if p.scaleError != "" {
		why += "; " + p.scaleError
	}
	return p.size, why, true
}
