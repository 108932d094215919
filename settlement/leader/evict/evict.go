package evict

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Config holds the evictor's values.
type Config struct {
	Purge bool // false: hosts are watched, and Nomad's own timers decide
	// The silence after which a host is gone, by its class.
	Datacenter, Crowd time.Duration
	Interval          time.Duration // between two looks
}

// Default returns the values that suit a host that beats once a second.
func Default() Config {
	return Config{Purge: true, Datacenter: 5 * time.Second, Crowd: 10 * time.Second, Interval: time.Second}
}

const (
	// longer is how much more time hosts have that fell silent together.
	longer = 30 * time.Second
	// An eviction doubles the time that a host has the next time, up to patienceMax,
	// until it has been heard for remembered.
	patienceMax = 10 * time.Minute
	remembered  = time.Hour
	// returnMax is the longest pause between two looks for a node that has come back.
	returnMax = time.Minute
	// readmitEvery is how often nodes that are set aside are looked at.
	readmitEvery = 10 * time.Second
	// refusedPause is how long Nomad is left alone after it has refused.
	refusedPause = time.Minute
	// staleAfter is how old what the servers have answered may be.
	staleAfter = 3 * time.Second
	// nomadTimeout bounds what is asked of Nomad in one look, callsMax how much of it
	// at once.
	nomadTimeout = 5 * time.Second
	callsMax     = 16
	// suspectsMax is how many hosts are judged in one look.
	suspectsMax = 1000
)

// Ledger knows the hosts.
type Ledger interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
}

// Nodes is Nomad, as far as its nodes go.
type Nodes interface {
	Evict(ctx context.Context, host string) (nodes int, err error)
	Reaches(ctx context.Context, host string) (bool, error)
	SetAside(ctx context.Context, host string) (nodes int, err error)
	SetAsides(ctx context.Context) ([]nomad.Aside, error)
	Readmit(ctx context.Context, node string) error
}

// Deps are what an evictor works with.
type Deps struct {
	Ledger    Ledger
	Witnesses silence.Witnesses
	Watch     *silence.Watch // fed by Observe on every server
	Nomad     Nodes
	// LeaderSince returns from when this server has led without a longer pause.
	LeaderSince func(pauseMax time.Duration) time.Time
	// Heard returns for how long this server has not heard a host, and whether it
	// ever has since it began.
	Heard func(host uint32) (silent time.Duration, ever bool)
	// Within returns for how long a host may still be within a term, as after a
	// goodbye for which it was granted a long one. It is not gone meanwhile. Nil: none
	// ever is.
	Within func(host uint32) time.Duration
}

// Evictor looks for hosts that are gone.
type Evictor struct {
	cfg Config
	d   Deps
	log *slog.Logger
	now func() time.Time

	past    map[uint32]*past // of hosts that were gone here
	readmit time.Time        // when nodes that are set aside are looked at next
	rest    time.Time        // until when Nomad is left alone
	trouble error            // with Nomad, of the last look
	held    string           // why hosts that are silent are not taken to be gone
}

// past is what a host has been through.
type past struct {
	evictions int       // that count still
	last      time.Time // of them
	gone      bool      // it was evicted, and is silent since
	next      time.Time // before which nothing is done about it
	pause     time.Duration
	reached   bool // it was logged that Nomad reaches it
}

// New returns an evictor; Run makes it work.
func New(cfg Config, d Deps, log *slog.Logger) *Evictor {
	return &Evictor{cfg: cfg, d: d, log: log, now: time.Now, past: map[uint32]*past{}}
}

// Run is a duty of the leader: it evicts lost hosts until ctx ends.
func (e *Evictor) Run(ctx context.Context) { e.repeat(ctx, func() { e.look(ctx) }) }

// Observe records which hosts fall silent together, until ctx ends. Every server runs it,
// so that a new leader knows of a mass failure from before its election.
func (e *Evictor) Observe(ctx context.Context) { e.repeat(ctx, func() { _, _ = e.hosts(ctx) }) }

func (e *Evictor) repeat(ctx context.Context, round func()) {
	tick := time.NewTicker(e.cfg.Interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			round()
		case <-ctx.Done():
			return
		}
	}
}

// host is one that this server has heard since it began.
type host struct {
	id     uint32
	name   string
	silent time.Duration
	lost   time.Duration // the silence after which one of its class is gone
}

// hosts lists them, but for those that are silent within a term, and shows them to the watch.
func (e *Evictor) hosts(ctx context.Context) (hosts []host, err error) {
	err = e.d.Ledger.Read(node.WithConsistency(ctx, node.Stale), func(l *ledger.Ledger) error {
		for id := ledger.HostID(1); id <= l.HostCount(); id++ {
			silent, ever := e.d.Heard(uint32(id))
			// A host with pools is always within a term, and still counts as heard.
			inTerm := e.d.Within != nil && e.d.Within(uint32(id)) > 0
			if !ever || inTerm && silent >= min(silence.Quiet, e.cfg.Datacenter, e.cfg.Crowd) {
				continue
			}
			h, _ := l.HostByID(id)
			if h.Retired {
				continue
			}
			lost := e.cfg.Crowd
			if h.Class == ledger.ClassDatacenter {
				lost = e.cfg.Datacenter
			}
			hosts = append(hosts, host{uint32(id), h.Name, silent, lost})
		}
		return nil
	})
	ages := make(map[uint32]time.Duration, len(hosts))
	for _, h := range hosts {
		ages[h.id] = h.silent
	}
	e.d.Watch.Look(ages)
	return hosts, err
}

// look does one round.
func (e *Evictor) look(ctx context.Context) {
	began := e.now()
	hosts, err := e.hosts(ctx)
	if err != nil || began.Before(e.rest) {
		return // a server that can't read has said so itself
	}
	work := e.returned(hosts)
	if e.cfg.Purge {
		work = append(work, e.gone(ctx, hosts)...)
	}
	if !began.Before(e.readmit) {
		e.readmit = began.Add(readmitEvery)
		work = append(work, func(ctx context.Context) error { return e.readmitHeard(ctx, hosts) })
	}
	e.ask(ctx, work)
}

// job is one thing to ask of Nomad. Those of one look run side by side.
type job func(context.Context) error

// returned notes which evicted hosts are heard again, and has the nodes of the others
// set aside where they have come back.
func (e *Evictor) returned(hosts []host) (work []job) {
	now := e.now()
	for _, h := range hosts {
		p := e.past[h.id]
		switch {
		case p == nil:
		case h.silent < silence.Quiet:
			p.gone, p.reached, p.next = false, false, time.Time{}
			if now.Sub(p.last) > remembered {
				delete(e.past, h.id)
			}
		case p.gone && !now.Before(p.next):
			p.next = now.Add(p.pause)
			p.pause = min(2*p.pause, returnMax)
			work = append(work, func(ctx context.Context) error { return e.setAside(ctx, h) })
		}
	}
	return work
}

// gone judges the hosts, and has those that are gone evicted.
func (e *Evictor) gone(ctx context.Context, hosts []host) (work []job) {
	began, since := e.now(), e.d.LeaderSince(e.cfg.Interval)
	var suspects []host
	var ids []uint32
	heard := 0
	for _, h := range hosts {
		if h.silent < silence.Quiet {
			heard++
		}
		if p := e.past[h.id]; p != nil && (p.gone || began.Before(p.next)) {
			continue
		}
		if h.silent >= e.patience(h) && began.Sub(since) >= h.lost && len(suspects) < suspectsMax {
			suspects = append(suspects, h)
			ids = append(ids, h.id)
		}
	}
	if len(suspects) == 0 {
		e.hold(ctx, "", 0)
		return nil
	}
	if heard == 0 { // nor is there another host that could take over
		e.hold(ctx, "this server hears no host at all", len(suspects))
		return nil
	}
	ages, ok := silence.ToAll(ctx, e.d.Witnesses, ids)
	if e.now().Sub(began) > staleAfter {
		return nil // this server was paused meanwhile
	}
	if !ok {
		e.hold(ctx, "no majority of the servers has answered", len(suspects))
		return nil
	}
	e.hold(ctx, "", 0)
	for i, h := range suspects {
		if ages[i] < e.patience(h) {
			continue
		}
		p := e.past[h.id]
		if p == nil {
			p = &past{}
			e.past[h.id] = p
		}
		work = append(work, func(ctx context.Context) error { return e.evict(ctx, h, p) })
	}
	return work
}

// hold logs, once, why silent hosts are left as they are.
func (e *Evictor) hold(ctx context.Context, why string, silent int) {
	if why != e.held && why != "" {
		e.log.LogAttrs(ctx, slog.LevelWarn, "hosts are silent, and none is taken to be gone", slog.String("why", why), slog.Int("silent", silent))
	}
	e.held = why
}

// patience is for how long a host must be silent to be gone.
func (e *Evictor) patience(h host) time.Duration {
	d := h.lost
	if p := e.past[h.id]; p != nil {
		for range p.evictions {
			d = min(2*d, max(patienceMax, h.lost))
		}
	}
	if e.d.Watch.Together(h.id) {
		d += longer
	}
	return d
}

// evict has Nomad replace the work of a host that is gone.
func (e *Evictor) evict(ctx context.Context, h host, p *past) error {
	attrs := []slog.Attr{slog.String("host", h.name), slog.Duration("silent", h.silent.Round(time.Millisecond))}
	if e.d.Watch.Together(h.id) {
		reached, err := e.d.Nomad.Reaches(ctx, h.name)
		if err != nil {
			return err
		}
		if reached {
			if !p.reached {
				e.log.LogAttrs(ctx, slog.LevelWarn, "a host fell silent together with many others, but Nomad reaches its machine: its work goes on", attrs...)
			}
			p.reached, p.next = true, e.now().Add(longer)
			return nil
		}
	}
	nodes, err := e.d.Nomad.Evict(ctx, h.name)
	if err != nil {
		return err
	}
	now := e.now()
	p.gone, p.next, p.pause = true, now.Add(e.cfg.Interval), 2*e.cfg.Interval
	if nodes > 0 { // else Nomad, or an earlier leader, was first
		p.evictions++
		p.last = now
		e.log.LogAttrs(ctx, slog.LevelWarn, "a host is gone: Nomad replaces its work", attrs...)
	}
	return nil
}

func (e *Evictor) setAside(ctx context.Context, h host) error {
	nodes, err := e.d.Nomad.SetAside(ctx, h.name)
	if nodes > 0 {
		e.log.LogAttrs(ctx, slog.LevelWarn, "a host's node is back, but no server hears the host: Nomad places nothing on it until one does",
			slog.String("host", h.name))
	}
	return err
}

// readmitHeard opens the nodes again whose hosts are heard, whichever server has set
// them aside.
func (e *Evictor) readmitHeard(ctx context.Context, hosts []host) error {
	asides, err := e.d.Nomad.SetAsides(ctx)
	errs := []error{err}
	for _, a := range asides {
		if slices.ContainsFunc(hosts, func(h host) bool { return h.name == a.Host && h.silent < silence.Quiet }) {
			e.log.LogAttrs(ctx, slog.LevelInfo, "a host is heard again: Nomad may place work on it", slog.String("host", a.Host))
			errs = append(errs, e.d.Nomad.Readmit(ctx, a.Node))
		}
	}
	return errors.Join(errs...)
}

// ask does what there is to do in Nomad. What fails is tried again at a later look.
func (e *Evictor) ask(ctx context.Context, work []job) {
	if len(work) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, nomadTimeout)
	defer cancel()
	errs := make([]error, len(work))
	running := make(chan struct{}, callsMax)
	var wg sync.WaitGroup
	for i, do := range work {
		running <- struct{}{}
		wg.Go(func() {
			errs[i] = do(ctx)
			<-running
		})
	}
	wg.Wait()
	if err := worst(errs); !errors.Is(ctx.Err(), context.Canceled) {
		e.note(ctx, err)
	}
}

// worst is a refusal if there is one, else any error.
func worst(errs []error) (err error) {
	for _, one := range errs {
		if err == nil || errors.Is(one, nomad.ErrForbidden) {
			err = one
		}
	}
	return err
}

// note logs what is wrong with Nomad when it begins, and leaves it alone for a while
// where it has refused.
func (e *Evictor) note(ctx context.Context, err error) {
	refused := errors.Is(err, nomad.ErrForbidden)
	if refused {
		e.rest = e.now().Add(refusedPause)
	}
	if err != nil && (e.trouble == nil || refused != errors.Is(e.trouble, nomad.ErrForbidden)) {
		e.log.LogAttrs(ctx, slog.LevelWarn, "Nomad can't be had to replace the work of hosts that are gone", slog.Any("error", err))
	}
	e.trouble = err
}
