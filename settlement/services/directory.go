// Package services tracks which pools serve users, at which address, and who holds their
// slots. It reads a pool's service from its Nomad job, and the rest from this server's
// ledger and heartbeats, so followers can inform gateways as well as the leader. It keeps
// nothing on disk.
package services

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// Ledger is this server's copy of the ledger.
type Ledger interface {
	ReadHere(fn func(*ledger.Ledger)) error
	PoolNews() <-chan struct{}
	ChangedPools() (changed []ledger.PoolID, all bool)
}

// Jobs reads the definitions of services from Nomad.
type Jobs interface {
	Service(ctx context.Context, alloc, task string) (*nomad.Service, error)
	Group(ctx context.Context, namespace, job, group string) (*nomad.Group, error)
}

const (
	// lateEvery is how often heartbeats are checked for being overdue.
	lateEvery = 50 * time.Millisecond
	// retryAfter is the wait before a failed query to Nomad is retried.
	retryAfter = time.Second
	// queriesMax bounds the concurrent queries to Nomad.
	queriesMax = 8
	// emptyPollEvery is how often Nomad is asked whether a job without tasks still exists.
	// policyPollEvery is the same for scaling policies, which change without a new task.
	emptyPollEvery  = 10 * time.Second
	policyPollEvery = time.Minute
)

// Directory is the list of services. It is safe for concurrent use.
type Directory struct {
	ledger  Ledger
	witness *witness.Witness
	changes *witness.Subscription
	jobs    Jobs
	source  *JobSource         // nil: see FollowJobs
	toOpen  chan []nomad.Group // the newest list of jobs that OpenPools hasn't seen
	log     *slog.Logger

	// Only Run's goroutine uses these.
	nextMember uint32 // the first member of the ledger that isn't tracked yet
	pools      map[ledger.PoolID]*pool
	stale      map[ledger.PoolID]struct{} // to be read again
	all        bool
	asking     int
	answers    chan answer
	lists      chan []nomad.Group
	groups     []nomad.Group // the last list
	listed     bool          // the first listing has ended, well or not
	hasHistory bool          // the ledger isn't empty, so no backup can replace it
	matched    ledger.PoolID // the ledger's number of pools at the last matchJobs

	mu       sync.Mutex
	services map[ledger.PoolID]*Service
	list     []*Service // services, sorted; nil: to be rebuilt
	whole    bool
	changed  chan struct{}
	surplus  map[ledger.PoolID][]ledger.LeaseID // see SetSurplus

	apiKeys        map[string][]nomad.APIKey // by namespace
	apiKeysVersion uint64
}

// pool tracks a pool that has open members, or whose job has a service.
type pool struct {
	members []ledger.LeaseID
	serves  *nomad.Service
	asked   ledger.LeaseID // the newest member that Nomad was asked about; 0: its job
	due     time.Time      // when to query Nomad again; zero: not scheduled
	known   bool           // Nomad has answered at least once
	busy    bool           // a query is under way

	listed    nomad.Group // as in the last list of jobs; zero: it isn't listed
	changedAt time.Time   // when a list last showed a change
}

type answer struct {
	pool   ledger.PoolID
	asker  *pool
	lease  ledger.LeaseID
	serves *nomad.Service
	err    error
}

// New returns a directory that is empty until Run.
func New(l Ledger, w *witness.Witness, jobs Jobs, log *slog.Logger) *Directory {
	return &Directory{ledger: l, witness: w, changes: w.Subscribe(), jobs: jobs, log: log, nextMember: 1, all: true, pools: map[ledger.PoolID]*pool{},
		stale: map[ledger.PoolID]struct{}{}, answers: make(chan answer), lists: make(chan []nomad.Group), toOpen: make(chan []nomad.Group, 1),
		services: map[ledger.PoolID]*Service{}, changed: make(chan struct{}), surplus: map[ledger.PoolID][]ledger.LeaseID{}}
}

// Services returns the services in the order of their pools; don't modify the list. whole
// is false until the ledger has a history, and Nomad has answered for every pool. changed is closed at the next change.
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
	d.listed = d.source == nil
	if !d.listed {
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
			d.applyAnswer(ctx, a)
		case <-ctx.Done():
			return
		}
		d.refresh(time.Now())
		d.queryNomad(ctx, &asks, time.Now())
	}
}

// refresh rereads the pools that have changed in the ledger, and publishes the result.
func (d *Directory) refresh(now time.Time) {
	changed, all := d.ledger.ChangedPools()
	d.all = d.all || all
	for _, id := range changed {
		d.stale[id] = struct{}{}
	}
	d.changes.Drain() // publish rechecks every member anyway
	next := map[ledger.PoolID]*Service{}
	err := d.ledger.ReadHere(func(l *ledger.Ledger) {
		d.hasHistory = l.EntryCount() > 0
		d.trackNewMembers(l)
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
		return // the node is starting or stopping
	}
	d.all = false
	clear(d.stale)
	d.publish(next, now)
}

// trackNewMembers adds the leases that have joined pools since the last call.
func (d *Directory) trackNewMembers(l *ledger.Ledger) {
	for ; d.nextMember <= l.MemberCount(); d.nextMember++ {
		id := l.MemberLease(d.nextMember)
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
		if !row.Sized && p.serves == nil && p.listed.Index == 0 {
			delete(d.pools, id)
			return nil
		}
		if p.asked != 0 || p.due.IsZero() && !p.busy {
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

// publish stores the reread services, updates every member's state from the heartbeats, and
// wakes watchers if anything has changed.
func (d *Directory) publish(next map[ledger.PoolID]*Service, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	news := false
	for id, s := range next {
		if s == nil && d.services[id] == nil {
			continue
		}
		news = true
		if s == nil {
			delete(d.services, id)
			continue
		}
		d.services[id] = d.withAPIKeys(s.withSurplus(d.surplus[id]))
	}
	for id, s := range d.services {
		if again := s.withCurrentStates(d.witness, now); again != s {
			d.services[id], news = again, true
		}
	}
	if !d.whole && d.complete() {
		d.whole, news = true, true
	}
	if news {
		d.notifyChanged()
	}
}

// complete says whether Nomad has said of every pool what it serves.
func (d *Directory) complete() bool {
	for _, p := range d.pools {
		if !p.known {
			return false
		}
	}
	return d.listed && d.hasHistory
}

// queryNomad starts a query for the service of each pool that is due or has a new member,
// whose job may be a new version.
func (d *Directory) queryNomad(ctx context.Context, asks *sync.WaitGroup, now time.Time) {
	for id, p := range d.pools {
		var newest ledger.LeaseID
		if len(p.members) > 0 {
			newest = p.members[len(p.members)-1]
		}
		if d.asking >= queriesMax {
			return
		}
		if p.busy || p.asked == newest && (p.due.IsZero() || now.Before(p.due)) {
			continue
		}
		p.asked, p.due, p.busy = newest, time.Time{}, true
		d.asking++
		asks.Go(func() {
			a := answer{pool: id, asker: p, lease: newest}
			if newest == 0 {
				a.serves, a.err = d.serviceOfEmptyPool(ctx, id)
			} else {
				var le ledger.Lease
				a.err = d.ledger.ReadHere(func(l *ledger.Ledger) { le, _ = l.Lease(newest) })
				if a.err == nil {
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

// applyAnswer stores Nomad's answer about a pool, and schedules the next query.
func (d *Directory) applyAnswer(ctx context.Context, a answer) {
	d.asking--
	p := a.asker
	p.busy = false
	if d.pools[a.pool] != p || p.asked != a.lease {
		return
	}
	jobEnded := a.err == nil && a.lease == 0 && a.serves == nil
	if jobEnded && (len(p.members) > 0 || !p.due.IsZero()) {
		return // the job may have started again during the query, and the next query is due
	}
	switch {
	case a.err == nil:
		p.serves = a.serves
	case errors.Is(a.err, nomad.ErrNoAllocation), errors.Is(a.err, nomad.ErrBadTerms):
		// Keep the previous definition: the other members still serve it.
	default:
		p.due = time.Now().Add(retryAfter)
		d.log.LogAttrs(ctx, slog.LevelDebug, "what a pool serves isn't known yet", slog.Uint64("pool", uint64(a.pool)), slog.Any("error", a.err))
		return
	}
	p.known = true
	d.stale[a.pool] = struct{}{}
	if !p.due.IsZero() { // its job has changed during the query
		return
	}
	now := time.Now()
	switch {
	case a.lease == 0 && p.serves == nil && len(p.members) == 0:
		delete(d.pools, a.pool)
	case a.lease == 0:
		p.due = now.Add(emptyPollEvery)
	case p.listed.Serves != nil && !reflect.DeepEqual(p.serves, p.listed.Serves):
		// Nomad updates an allocation's copy of its job a moment after the job itself.
		p.due = now.Add(min(max(now.Sub(p.changedAt), retryAfter), policyPollEvery))
	case p.serves != nil && p.serves.Scaling != nil:
		p.due = now.Add(policyPollEvery)
	}
}

// serviceOfEmptyPool reads the service of a pool without members from its job; nil if the
// job has ended.
func (d *Directory) serviceOfEmptyPool(ctx context.Context, id ledger.PoolID) (*nomad.Service, error) {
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

// SetSurplus marks the members that are about to give up their slots, so that gateways send
// them no new requests. Only the leader calls it.
func (d *Directory) SetSurplus(id ledger.PoolID, leases []ledger.LeaseID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.Equal(d.surplus[id], leases) {
		return
	}
	d.surplus[id] = leases
	if len(leases) == 0 {
		delete(d.surplus, id)
	}
	if s := d.services[id]; s != nil {
		d.services[id] = s.withSurplus(leases)
		d.notifyChanged()
	}
}

// notifyChanged wakes the watchers of Services; mu is held.
func (d *Directory) notifyChanged() {
	d.list = nil
	close(d.changed)
	d.changed = make(chan struct{})
}
