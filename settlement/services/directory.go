// Package services knows which pools serve users, at which address, and who holds their
// slots now. What a pool serves is in its job, which Nomad keeps; the rest follows the
// ledger and the hosts' heartbeats as this server has them, so every server can tell
// gateways, whether it leads or not. Nothing of it is kept on disk.
package services

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// Ledger is this server's.
type Ledger interface {
	ReadHere(fn func(*ledger.Ledger)) error
	PoolNews() <-chan struct{}
	ChangedPools() (changed []ledger.PoolID, all bool)
}

// Jobs says what a task serves.
type Jobs interface {
	Service(ctx context.Context, alloc, task string) (*nomad.Service, error)
	Group(ctx context.Context, namespace, job, group string) (*nomad.Group, error)
}

const (
	// lateEvery is how often it is looked whose heartbeat is overdue: a third of what makes
	// one late.
	lateEvery = 50 * time.Millisecond
	// askAgain is after how long Nomad is asked again that didn't answer.
	askAgain = time.Second
	// asksMax is how many questions Nomad has at once.
	asksMax = 8
	// sleepsStill is how often Nomad is asked whether a job without tasks is there still,
	// policyStill whether one has the same policy for its size: that changes without a new task.
	sleepsStill = 10 * time.Second
	policyStill = time.Minute
)

// Directory has the services. It is safe for concurrent use.
type Directory struct {
	ledger  Ledger
	witness *witness.Witness
	changes *witness.Subscription
	jobs    Jobs
	source  *JobSource         // nil: see FollowJobs
	toOpen  chan []nomad.Group // the newest list of jobs that OpenPools hasn't seen
	log     *slog.Logger

	// Run's alone.
	next    uint32 // number of the first member that it doesn't know
	pools   map[ledger.PoolID]*pool
	stale   map[ledger.PoolID]struct{} // to be read again
	all     bool
	asking  int
	answers chan answer
	lists   chan []nomad.Group
	groups  []nomad.Group // the last list
	listed  bool          // one has come, or failed to
	matched ledger.PoolID // how many pools there were when it was last looked at

	mu       sync.Mutex
	services map[ledger.PoolID]*Service
	list     []*Service // of services; nil: to be made
	whole    bool
	changed  chan struct{}
	rest     map[ledger.PoolID][]ledger.LeaseID // see Rest
}

// pool is one with open members, or one whose job has a service.
type pool struct {
	members []ledger.LeaseID
	serves  *nomad.Service
	asked   ledger.LeaseID // the newest member that Nomad was asked about; 0: its job
	due     time.Time      // when it is to be asked again; zero: it isn't
	known   bool           // it answered once
	index   uint64         // of its job's last change, as listed; 0: it isn't
}

type answer struct {
	pool   ledger.PoolID
	lease  ledger.LeaseID
	serves *nomad.Service
	err    error
}

// New returns a directory that is empty until Run.
func New(l Ledger, w *witness.Witness, jobs Jobs, log *slog.Logger) *Directory {
	return &Directory{ledger: l, witness: w, changes: w.Subscribe(), jobs: jobs, log: log, next: 1, all: true, pools: map[ledger.PoolID]*pool{},
		stale: map[ledger.PoolID]struct{}{}, answers: make(chan answer), lists: make(chan []nomad.Group), toOpen: make(chan []nomad.Group, 1),
		services: map[ledger.PoolID]*Service{}, changed: make(chan struct{}), rest: map[ledger.PoolID][]ledger.LeaseID{}}
}

// Services returns all of them by pool, whether that is the whole list, which it isn't until
// Nomad has said what each pool serves, and what is closed at the next change. The list is
// not to be changed.
func (d *Directory) Services() (list []*Service, whole bool, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.list == nil {
		d.list = make([]*Service, 0, len(d.services))
		for _, id := range slices.Sorted(maps.Keys(d.services)) {
			d.list = append(d.list, d.services[id])
		}
	}
	return d.list, d.whole, d.changed
}

// Serves says whether a pool has a service.
func (d *Directory) Serves(id ledger.PoolID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.services[id] != nil
}

// Run follows the ledger, the hosts and Nomad until ctx ends.
func (d *Directory) Run(ctx context.Context) {
	tick := time.NewTicker(lateEvery)
	defer tick.Stop()
	var asks sync.WaitGroup
	defer asks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if d.listed = d.source == nil; !d.listed {
		asks.Go(func() { d.listJobs(ctx) })
	}
	for {
		select {
		case d.groups = <-d.lists:
			d.listed, d.matched = true, 0
		case <-d.ledger.PoolNews():
		case <-d.changes.Changed():
		case <-tick.C:
		case a := <-d.answers:
			d.take(ctx, a)
		case <-ctx.Done():
			return
		}
		d.look(time.Now())
		d.ask(ctx, &asks, time.Now())
	}
}

// look reads what changed.
func (d *Directory) look(now time.Time) {
	changed, all := d.ledger.ChangedPools()
	d.all = d.all || all
	for _, id := range changed {
		d.stale[id] = struct{}{}
	}
	d.changes.Drain() // whoever it is about: all states are looked at
	next := map[ledger.PoolID]*Service{}
	err := d.ledger.ReadHere(func(l *ledger.Ledger) {
		d.follow(l)
		d.matchJobs(l, now)
		if d.all {
			for id := range d.pools {
				d.stale[id] = struct{}{}
			}
		}
		for id := range d.stale {
			next[id] = d.read(l, id, now)
		}
	})
	if err != nil {
		return // it hasn't read its data yet, or is about to end: later
	}
	d.all = false
	clear(d.stale)
	d.publish(next, now)
}

// follow takes note of leases that were opened in pools.
func (d *Directory) follow(l *ledger.Ledger) {
	for ; d.next <= l.MemberCount(); d.next++ {
		id := l.MemberLease(d.next)
		if p, ok := l.Place(id); ok && !p.Closed {
			if d.pools[p.Pool] == nil {
				d.pools[p.Pool] = &pool{}
			}
			d.pools[p.Pool].members = append(d.pools[p.Pool].members, id)
			d.stale[p.Pool] = struct{}{}
		}
	}
	for id := ledger.PoolID(1); d.all && id <= l.PoolCount(); id++ {
		if p, _ := l.Pool(id); p.Sized && d.pools[id] == nil {
			d.pools[id] = &pool{}
		}
	}
}

// read returns a pool's service; nil: it has none. A pool without members keeps it until Nomad
// says that its job has ended.
func (d *Directory) read(l *ledger.Ledger, id ledger.PoolID, now time.Time) *Service {
	p := d.pools[id]
	if p == nil {
		return nil
	}
	p.members = slices.DeleteFunc(p.members, func(m ledger.LeaseID) bool {
		at, _ := l.Place(m)
		return at.Closed
	})
	row, _ := l.Pool(id)
	if len(p.members) == 0 {
		if !row.Sized && p.serves == nil && p.index == 0 {
			delete(d.pools, id)
			return nil
		}
		if p.asked != 0 || p.due.IsZero() {
			p.asked, p.due = 0, now // it may sleep, or its job may have ended
		}
	}
	if p.serves == nil {
		return nil
	}
	owner, _ := l.PoolJob(&row)
	customer, _ := l.CustomerByID(owner)
	keys := map[[32]byte]bool{}
	for _, m := range p.members {
		at, _ := l.Place(m)
		host, _ := l.HostByID(at.Host)
		keys[host.PublicKey] = true
	}
	return &Service{Service: *p.serves, Pool: id, Customer: customer.Name, Slots: slots(l, d.witness, id, now), Keys: slices.Collect(maps.Keys(keys)), Members: slices.Clone(p.members),
		Address: Address(p.serves.Group, p.serves.Job, p.serves.Namespace), Flat: FlatAddress(p.serves.Group, p.serves.Job, p.serves.Namespace)}
}

// publish gives out what was read, and looks anew at what the holders of all slots do.
func (d *Directory) publish(next map[ledger.PoolID]*Service, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	news := false
	for id, s := range next {
		if s == nil && d.services[id] == nil {
			continue
		}
		if news = true; s == nil {
			delete(d.services, id)
			continue
		}
		d.services[id] = s.resting(d.rest[id])
	}
	for id, s := range d.services {
		if again := s.again(d.witness, now); again != s {
			d.services[id], news = again, true
		}
	}
	if !d.whole && d.complete() {
		d.whole, news = true, true
	}
	if news {
		d.told()
	}
}

// complete says whether Nomad has said of every pool what it serves.
func (d *Directory) complete() bool {
	for _, p := range d.pools {
		if !p.known {
			return false
		}
	}
	return d.listed
}

// ask has Nomad say what pools serve that have a new member: their job may be another.
func (d *Directory) ask(ctx context.Context, asks *sync.WaitGroup, now time.Time) {
	for id, p := range d.pools {
		var newest ledger.LeaseID
		if len(p.members) > 0 {
			newest = p.members[len(p.members)-1]
		}
		if d.asking >= asksMax {
			return
		}
		if p.asked == newest && (p.due.IsZero() || now.Before(p.due)) {
			continue
		}
		p.asked, p.due = newest, time.Time{}
		d.asking++
		asks.Go(func() {
			a := answer{pool: id, lease: newest}
			if newest == 0 {
				a.serves, a.err = d.sleeper(ctx, id)
			} else {
				var le ledger.Lease
				if a.err = d.ledger.ReadHere(func(l *ledger.Ledger) { le, _ = l.Lease(newest) }); a.err == nil {
					a.serves, a.err = d.jobs.Service(ctx, le.Alloc, le.Task)
				}
			}
			select {
			case d.answers <- a:
			case <-ctx.Done():
			}
		})
	}
}

// take takes Nomad's answer.
func (d *Directory) take(ctx context.Context, a answer) {
	d.asking--
	p := d.pools[a.pool]
	if p == nil || p.asked != a.lease {
		return
	}
	switch {
	case a.err == nil:
		p.serves = a.serves
	case errors.Is(a.err, nomad.ErrNoAllocation), errors.Is(a.err, nomad.ErrBadTerms):
		// Another member will come. What the pool served before, its others go on serving.
	default:
		p.due = time.Now().Add(askAgain)
		d.log.LogAttrs(ctx, slog.LevelDebug, "what a pool serves isn't known yet", slog.Uint64("pool", uint64(a.pool)), slog.Any("error", a.err))
		return
	}
	p.known = true
	d.stale[a.pool] = struct{}{}
	if p.serves != nil && p.serves.Scaling != nil {
		p.due = time.Now().Add(policyStill)
	}
	if a.lease == 0 {
		if p.due = time.Now().Add(sleepsStill); p.serves == nil && len(p.members) == 0 {
			delete(d.pools, a.pool)
		}
	}
}

// sleeper says what a pool without members serves once it has some; nil: its job has ended.
func (d *Directory) sleeper(ctx context.Context, id ledger.PoolID) (*nomad.Service, error) {
	var namespace, job, group string
	if err := d.ledger.ReadHere(func(l *ledger.Ledger) {
		p, _ := l.Pool(id)
		owner, name := l.PoolJob(&p)
		customer, _ := l.CustomerByID(owner)
		namespace, job, group = customer.Namespace, name, p.Group
	}); err != nil {
		return nil, err
	}
	g, err := d.jobs.Group(ctx, namespace, job, group)
	if err != nil || g == nil {
		return nil, err
	}
	return g.Serves, nil
}

// Rest says which members of a pool get nothing new to do, since they are about to give
// their slots up. It is the leader's to say.
func (d *Directory) Rest(id ledger.PoolID, leases []ledger.LeaseID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.Equal(d.rest[id], leases) {
		return
	}
	if d.rest[id] = leases; len(leases) == 0 {
		delete(d.rest, id)
	}
	if s := d.services[id]; s != nil {
		d.services[id] = s.resting(leases)
		d.told()
	}
}

// told says that the services have changed; mu is held.
func (d *Directory) told() {
	d.list = nil
	close(d.changed)
	d.changed = make(chan struct{})
}
