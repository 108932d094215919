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

// Jobs is Nomad, as far as the counts of groups go.
type Jobs interface {
	Group(ctx context.Context, namespace, job, group string) (*nomad.Group, error)
	Scale(ctx context.Context, namespace, job, group string, count *int, index uint64, why string) error
}

// Demand is what users ask of a pool's service.
type Demand struct {
	Load
	WebSockets float64                   // open now; Load leaves them out
	Leases     map[ledger.LeaseID]uint32 // requests in flight with each
}

// Deps are what a controller works with.
type Deps struct {
	Node     Node
	Witness  *witness.Witness
	Jobs     Jobs
	Services func() []*services.Service
	// Demand says what is asked of a pool; false: nobody knows.
	Demand func(ledger.PoolID) (Demand, bool)
	// Demands says that there is more to do for some pools, which DemandedPools returns.
	Demands       <-chan struct{}
	DemandedPools func() []ledger.PoolID
	// Spare has gateways give those members nothing new; Rest has them give up their slots,
	// as long as there are more than the pool is to have.
	Spare, Rest func(ledger.PoolID, []ledger.LeaseID)
}

// every is how often all pools are looked at.
const every = time.Second

// Controller gives pools their size.
type Controller struct {
	d     Deps
	log   *slog.Logger
	doing sync.WaitGroup

	settled chan ledger.PoolID // whose count may be given to Nomad now

	mu      sync.Mutex
	pools   map[ledger.PoolID]*pool
	record  record
	refused bool   // Nomad refuses to scale, which was said
	trouble string // why a pool can't be sized, which was said
}

// New returns a controller; Run makes it work.
func New(d Deps, log *slog.Logger) *Controller {
	return &Controller{d: d, log: log, pools: map[ledger.PoolID]*pool{}, record: newRecord(), settled: make(chan ledger.PoolID, 100)}
}

// Run is a duty of the leader: it sizes the pools until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	defer c.reset()
	defer c.doing.Wait()
	for {
		var some map[ledger.PoolID]bool // nil: all
		select {
		case <-tick.C:
		case id := <-c.settled:
			some = map[ledger.PoolID]bool{id: true}
		case <-c.d.Demands:
			some = map[ledger.PoolID]bool{}
			for _, id := range c.d.DemandedPools() {
				some[id] = true
			}
		case <-ctx.Done():
			return
		}
		c.look(ctx, time.Now(), some)
	}
}

// reset drops all state, and lets gateways use the surplus members again: the next leader
// chooses its own.
func (c *Controller) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget(nil)
	c.record = newRecord()
}

// look gives pools the size that they need now.
func (c *Controller) look(ctx context.Context, now time.Time, some map[ledger.PoolID]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.sized(c.d.Services())
	if some == nil {
		c.forget(all)
		_ = c.d.Node.ReadHere(func(l *ledger.Ledger) { c.record.look(l, c.d.Witness.Known(), now) })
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
		c.size(ctx, p, s, now)
	}
}

// sized leaves those out whose pools have the size that their jobs say, and always had.
func (c *Controller) sized(all []*services.Service) (out []*services.Service) {
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		for _, s := range all {
			if p, _ := l.Pool(s.Pool); s.Scaling != nil || p.Sized {
				out = append(out, s)
			}
		}
	})
	return out
}

// forget drops the pools of services that are gone.
func (c *Controller) forget(all []*services.Service) {
	kept := make(map[ledger.PoolID]bool, len(all))
	for _, s := range all {
		kept[s.Pool] = true
	}
	for id := range c.pools {
		if !kept[id] {
			c.d.Spare(id, nil)
			c.d.Rest(id, nil)
			delete(c.pools, id)
		}
	}
}

// size has a pool get the size that it needs; mu is held.
func (c *Controller) size(ctx context.Context, p *pool, s *services.Service, now time.Time) {
	var row ledger.Pool
	var members []member
	if c.d.Node.ReadHere(func(l *ledger.Ledger) {
		row, _ = l.Pool(s.Pool)
		members = membersOf(l, c.d.Witness, s)
	}) != nil {
		return // this server is about to end
	}
	p.ready(members, now)
	d, known := c.d.Demand(s.Pool)
	if s.Scaling == nil { // it had a policy once
		p.size, p.judged, p.unknown = Size{Active: int(s.Active)}, false, false
		c.give(ctx, p, s, &row, members, d.Leases, now)
		return
	}
	if !known {
		if !p.judged {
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
	if p.judged {
		active = p.size.Active // without those that only take over
	}
	p.size = p.trend.Size(now, &Pool{Policy: *s.Scaling, Active: active, Empty: len(members) == 0, Share: share(members), Risk: c.record.risk(members, p.refill())}, d.Load)
	p.judged = true
	c.give(ctx, p, s, &row, members, d.Leases, now)
	c.count(ctx, p, s, members, now)
}

// give has as many members hold slots as the pool is to have.
func (c *Controller) give(ctx context.Context, p *pool, s *services.Service, row *ledger.Pool, members []member, busy map[ledger.LeaseID]uint32, now time.Time) {
	slots := p.spare(members, busy, now)
	if !row.Sized || slots != int(row.Slots) {
		c.submit(ctx, s, slots)
	}
	c.d.Spare(s.Pool, p.leases(false, now))
	c.d.Rest(s.Pool, p.leases(true, now))
}

// submit has the ledger know how many slots a pool is to have. What fails is tried again.
func (c *Controller) submit(ctx context.Context, s *services.Service, slots int) {
	inTime, cancel := context.WithTimeout(ctx, every)
	defer cancel()
	res, err := c.d.Node.Submit(inTime, ledger.Envelope{Key: rand.Text(), Command: &ledger.SizePool{Pool: s.Pool, Slots: uint16(slots)}})
	if err == nil {
		err = res.Err()
	}
	if err == nil {
		c.trouble = ""
	} else if c.trouble != err.Error() {
		c.trouble = err.Error()
		c.log.LogAttrs(ctx, slog.LevelWarn, "a pool can't be sized, this is tried again", slog.Uint64("pool", uint64(s.Pool)), slog.Any("error", err))
	}
}

// Sized returns how a pool is sized, and why; false: it has no policy, or this server doesn't
// lead.
func (c *Controller) Sized(id ledger.PoolID) (size Size, why string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[id]
	if p == nil || !p.judged && !p.unknown {
		return Size{}, "", false
	}
	why = p.size.Why()
	if p.unknown {
		why = "no gateway says what its service has to do: it stays as it is"
	}
	if p.trouble != "" {
		why += "; " + p.trouble
	}
	return p.size, why, true
}
