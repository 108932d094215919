package evict

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/internal/runwait"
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
	Interval          time.Duration // between two rounds
}

// Default returns the values that suit a host that beats once a second.
func Default() Config {
	return Config{Purge: true, Datacenter: 5 * time.Second, Crowd: 10 * time.Second, Interval: time.Second}
}

const (
	// massGrace is the extra time for hosts that fell silent in a mass failure.
	massGrace = 30 * time.Second
	// returnGrace is the time that such hosts get after this server has heard no host at all.
	returnGrace = 2 * time.Minute
	// Each eviction doubles a host's timeout, up to timeoutMax. The timeout is reset
	// forgetAfter after the last one.
	timeoutMax  = 10 * time.Minute
	forgetAfter = time.Hour
	// recheckMax is the longest wait between two checks whether a purged node has registered
	// again.
	recheckMax = time.Minute
	// waitRecheck is the time between two questions whether a host's runs still wait for it.
	waitRecheck = 2 * time.Second
	// readmitEvery is how often nodes that are set aside are looked at.
	readmitEvery = 10 * time.Second
	// refusedPause is how long Nomad is left alone after it has refused.
	refusedPause = time.Minute
	// staleAfter is the age at which the servers' answers are discarded.
	staleAfter = 3 * time.Second
	// nomadTimeout bounds one round's calls to Nomad; callsMax of them run at once.
	nomadTimeout = 5 * time.Second
	callsMax     = 16
	// suspectsMax is how many hosts are judged in one round.
	suspectsMax = 1000
)

// Ledger knows the hosts.
type Ledger interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
}

// Nodes purges Nomad's nodes and sets their eligibility.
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
	// Heard returns how long ago this server heard a host, and whether it has at all since its
	// start.
	Heard func(host uint32) (silent time.Duration, ever bool)
	// TermLeft returns how long a host's term still runs. A hostd that restarts asks for a long
	// term first, and isn't evicted during it. It may be nil.
	TermLeft func(host uint32) time.Duration
}

// Evictor looks for hosts that are gone.
type Evictor struct {
	cfg Config
	d   Deps
	log *slog.Logger
	now func() time.Time

	histories      map[uint32]*history // of the hosts that this server has found lost
	readmit        time.Time           // when nodes that are set aside are looked at next
	backoffUntil   time.Time           // after Nomad has refused a call
	deafAt         time.Time           // when this server last heard no host at all
	lastError      error               // of the last round's calls to Nomad
	lastHoldReason string              // see logHold
}

// history records a host's recent evictions.
type history struct {
	evictions int       // within forgetAfter of each other
	last      time.Time // of the latest eviction
	gone      bool      // it was evicted, and is silent since
	next      time.Time // no call to Nomad about the host before this
	pause     time.Duration
	reached   bool // it was logged that Nomad reaches it
}

// New returns an evictor; Run makes it work.
func New(cfg Config, d Deps, log *slog.Logger) *Evictor {
	return &Evictor{cfg: cfg, d: d, log: log, now: time.Now, histories: map[uint32]*history{}}
}

// Run is a duty of the leader: it evicts lost hosts until ctx ends.
func (e *Evictor) Run(ctx context.Context) { e.repeat(ctx, func() { e.reconcile(ctx) }) }

// Observe records which hosts fall silent together, until ctx ends. Every server runs it,
// so that a new leader knows of a mass failure from before its election.
func (e *Evictor) Observe(ctx context.Context) { e.repeat(ctx, func() { _, _ = e.observeHosts(ctx) }) }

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

// host is a host that this server has heard since its start.
type host struct {
	id     uint32
	name   string
	silent time.Duration
	lost   time.Duration // the timeout of its class
}

// observeHosts returns the hosts with their silences, and reports them to the watch for
// mass failures. It leaves out retired hosts, and silent ones whose term still runs.
func (e *Evictor) observeHosts(ctx context.Context) (hosts []host, err error) {
	err = e.d.Ledger.Read(node.WithConsistency(ctx, node.Stale), func(l *ledger.Ledger) error {
		hosts = make([]host, 0, l.HostCount())
		for id := ledger.HostID(1); id <= l.HostCount(); id++ {
			silent, ever := e.d.Heard(uint32(id))
			// A host with pools is always within a term, and still counts as heard.
			inTerm := e.d.TermLeft != nil && e.d.TermLeft(uint32(id)) > 0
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
	e.d.Watch.Observe(ages)
	return hosts, err
}

// reconcile does one round: it evicts lost hosts, and readmits those that are heard again.
func (e *Evictor) reconcile(ctx context.Context) {
	began := e.now()
	hosts, err := e.observeHosts(ctx)
	if err != nil || began.Before(e.backoffUntil) {
		return // the node logs its own read errors
	}
	work := e.planRechecks(hosts)
	if e.cfg.Purge {
		work = append(work, e.planEvictions(ctx, hosts)...)
	}
	if !began.Before(e.readmit) {
		e.readmit = began.Add(readmitEvery)
		work = append(work, func(ctx context.Context) error { return e.readmitHeard(ctx, hosts) })
	}
	e.callNomad(ctx, work)
}

// nomadCall is one request to Nomad. Those of a round run concurrently.
type nomadCall func(context.Context) error

// planRechecks clears the mark of evicted hosts that are heard again. For those still
// silent, it returns calls that make their nodes ineligible if they have registered again.
func (e *Evictor) planRechecks(hosts []host) (work []nomadCall) {
	now := e.now()
	for _, h := range hosts {
		p := e.histories[h.id]
		switch {
		case p == nil:
		case h.silent < silence.Quiet:
			p.gone, p.reached, p.next = false, false, time.Time{}
			if now.Sub(p.last) > forgetAfter {
				delete(e.histories, h.id)
			}
		case p.gone && !now.Before(p.next):
			p.next = now.Add(p.pause)
			p.pause = min(2*p.pause, recheckMax)
			work = append(work, func(ctx context.Context) error { return e.setAside(ctx, h) })
		}
	}
	return work
}

// planEvictions returns a call to evict each host that a majority of the servers, and every
// server that answers, has not heard within its timeout.
func (e *Evictor) planEvictions(ctx context.Context, hosts []host) (work []nomadCall) {
	began, since := e.now(), e.d.LeaderSince(e.cfg.Interval)
	var suspects []host
	var ids []uint32
	heard := 0
	for _, h := range hosts {
		if h.silent < silence.Quiet {
			heard++
		}
		if p := e.histories[h.id]; p != nil && (p.gone || began.Before(p.next)) {
			continue
		}
		if began.Sub(e.deafAt) < returnGrace && e.d.Watch.InMassFailure(h.id) {
			continue // the servers' network is back, and hosts return one by one
		}
		if h.silent >= e.timeout(h) && began.Sub(since) >= h.lost && len(suspects) < suspectsMax {
			suspects = append(suspects, h)
			ids = append(ids, h.id)
		}
	}
	if heard == 0 && len(hosts) > 0 {
		e.deafAt = began
	}
	if len(suspects) == 0 {
		e.logHold(ctx, "", 0)
		return nil
	}
	if heard == 0 { // nor is there another host that could take over
		e.logHold(ctx, "this server hears no host at all", len(suspects))
		return nil
	}
	ages, ok := silence.AcrossServers(ctx, e.d.Witnesses, ids)
	if e.now().Sub(began) > staleAfter {
		return nil // this server was paused meanwhile
	}
	if !ok {
		e.logHold(ctx, "no majority of the servers has answered", len(suspects))
		return nil
	}
	e.logHold(ctx, "", 0)
	for i, h := range suspects {
		if ages[i] < e.timeout(h) {
			continue
		}
		p := e.histories[h.id]
		if p == nil {
			p = &history{}
			e.histories[h.id] = p
		}
		work = append(work, func(ctx context.Context) error { return e.evict(ctx, h, p) })
	}
	return work
}

// logHold logs why silent hosts aren't evicted, when the reason changes.
func (e *Evictor) logHold(ctx context.Context, why string, silent int) {
	if why != e.lastHoldReason && why != "" {
		e.log.LogAttrs(ctx, slog.LevelWarn, "hosts are silent, and none is taken to be gone", slog.String("why", why), slog.Int("silent", silent))
	}
	e.lastHoldReason = why
}

// timeout returns how long a host must be silent to be evicted.
func (e *Evictor) timeout(h host) time.Duration {
	d := h.lost
	if p := e.histories[h.id]; p != nil {
		for range p.evictions {
			d = min(2*d, max(timeoutMax, h.lost))
		}
	}
	if e.d.Watch.InMassFailure(h.id) {
		d += massGrace
	}
	return d
}

// evict purges a host's node, unless it fell silent in a mass failure and Nomad still
// reaches it.
func (e *Evictor) evict(ctx context.Context, h host, p *history) error {
	attrs := []slog.Attr{slog.String("host", h.name), slog.Duration("silent", h.silent.Round(time.Millisecond))}
	if e.d.Watch.InMassFailure(h.id) {
		reached, err := e.d.Nomad.Reaches(ctx, h.name)
		if err != nil {
			return err
		}
		if reached {
			if !p.reached {
				e.log.LogAttrs(ctx, slog.LevelWarn, "a host fell silent together with many others, but Nomad reaches its machine: its work goes on", attrs...)
			}
			p.reached, p.next = true, e.now().Add(massGrace)
			return nil
		}
	}
	if silent, _ := e.d.Heard(h.id); silent < silence.Quiet {
		// The host has returned while the other servers were asked. Nomad can't take a purge back, so its tasks would be
		// lost for nothing.
		return nil
	}
	nodes, err := e.d.Nomad.Evict(ctx, h.name)
	if errors.Is(err, runwait.ErrWaiting) {
		p.next = e.now().Add(waitRecheck)
		return nil
	}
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

// readmitHeard makes nodes eligible again whose hosts are heard, whichever server set them
// aside.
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

// callNomad runs a round's calls concurrently. A later round retries those that fail.
func (e *Evictor) callNomad(ctx context.Context, work []nomadCall) {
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
		e.recordError(ctx, err)
	}
}

// worst returns a permission error if there is one, else any error.
func worst(errs []error) (err error) {
	for _, one := range errs {
		if err == nil || errors.Is(one, nomad.ErrForbidden) {
			err = one
		}
	}
	return err
}

// recordError logs the first of a series of Nomad's errors, and backs off after a
// permission error.
func (e *Evictor) recordError(ctx context.Context, err error) {
	refused := errors.Is(err, nomad.ErrForbidden)
	if refused {
		e.backoffUntil = e.now().Add(refusedPause)
	}
	if err != nil && (e.lastError == nil || refused != errors.Is(e.lastError, nomad.ErrForbidden)) {
		e.log.LogAttrs(ctx, slog.LevelWarn, "Nomad can't be had to replace the work of hosts that are gone", slog.Any("error", err))
	}
	e.lastError = err
}
