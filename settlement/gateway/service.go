package gateway

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// service is one service's routing state: its tasks and its queue.
type service struct {
	pool     uint32
	customer *customer
	counts   counts
	waits    waits
	answers  answers

	mu           sync.Mutex
	spec         *joulev1.Service // the servers' latest description
	changed      chan struct{}    // closed and replaced at each update
	instances    []*instance      // that hold slots
	draining     []*instance      // that finish requests without one
	runsSince    time.Time        // since when some holder has been running; zero: none is
	drainedAt    time.Time        // when a member was last known to drain
	roundRobin   int              // where pick starts, to rotate among equally busy tasks
	waiting      []*waiter
	backoffTimer *time.Timer // see scheduleDispatch
	gone         bool
	demand       demand
	surges       *surgeNotifier
	callers      map[string]*counts  // by JOB.GROUP
	keys         map[keyHash]*apiKey // nil: not needed, or not known yet
}

// demand counts a service's requests, queued and in flight.
type demand struct {
	n            int
	lastReported int // to the servers
	at           time.Time
	busy         time.Duration // the integral of n over time, up to at
}

// addDemand adds n requests to the demand, and signals a surge if it is a quarter above the
// last report; mu is held.
func (s *service) addDemand(n int, now time.Time) {
	w := &s.demand
	if w.n > 0 {
		w.busy += time.Duration(w.n) * now.Sub(w.at)
	}
	w.n, w.at = w.n+n, now
	if w.n > w.lastReported+w.lastReported/4 {
		w.lastReported = w.n
		s.surges.notify(s)
	}
}

// counts are totals since the gateway's start.
type counts struct {
	requests, repeats, failures, in, out atomic.Uint64
}

// update applies the servers' latest description. It cancels the requests of tasks that
// have lost their slots, unless they drain.
func (s *service) update(t Tunnels, rules *joulev1.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.spec != nil {
		close(s.changed)
		if s.countMembers(memberDraining) > 0 {
			s.drainedAt = now
		}
	}
	s.spec, s.changed = rules, make(chan struct{})
	s.updateKeys(rules)
	var next []*instance
	for _, slot := range rules.Slots {
		i := slices.IndexFunc(s.instances, func(in *instance) bool { return in.lease == slot.LeaseId && in.epoch == slot.Epoch })
		if i < 0 {
			next = append(next, newInstance(t, slot))
			continue
		}
		in := s.instances[i]
		if in.state != slot.State && slot.State == joulev1.SlotState_SLOT_STATE_RUNNING {
			in.backoffUntil, in.failures = time.Time{}, 0
		}
		in.state, in.surplus = slot.State, slot.Resting
		next = append(next, in)
	}
	old := s.instances
	s.instances = next
	s.updateDraining(old)
	if !s.anyRunning() {
		s.runsSince = time.Time{}
	} else if s.runsSince.IsZero() {
		s.runsSince = now
	}
	s.suspectLateHosts()
	s.dispatch(now)
}

// anyRunning says whether a holder of a slot is running; mu is held.
func (s *service) anyRunning() bool {
	return slices.ContainsFunc(s.instances, func(in *instance) bool { return in.state == joulev1.SlotState_SLOT_STATE_RUNNING })
}

// suspectLateHosts cancels the retryable requests of tasks whose host's heartbeat is
// overdue, if another task is running. They are retried there without waiting half a second
// for the slot to move. The suspicion is lifted when the host is heard again. mu is held.
func (s *service) suspectLateHosts() {
	others := s.anyRunning()
	for _, in := range s.instances {
		switch late := in.state == joulev1.SlotState_SLOT_STATE_LATE; {
		case late && others:
			in.suspect(errLate)
		case !late && in.suspectCtx.Err() != nil:
			in.suspectCtx, in.suspect = context.WithCancelCause(in.slotCtx)
		}
	}
}

// suspicion returns a context that is cancelled when the task's host is suspected.
func (s *service) suspicion(in *instance) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	return in.suspectCtx
}

// shutDown fails the queued and running requests of a service that no longer exists.
func (s *service) shutDown() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone = true
	close(s.changed)
	for _, in := range s.instances {
		if !in.draining { // else a slow client may still be reading a whole answer
			in.abort()
		}
	}
	for _, w := range s.waiting {
		close(w.done)
	}
	s.instances, s.waiting = nil, nil
}

// load returns the service's load report, and whether it differs from last.
func (s *service) load(last *joulev1.ServiceLoad) (*joulev1.ServiceLoad, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addDemand(0, time.Now())
	s.demand.lastReported = s.demand.n
	l := &joulev1.ServiceLoad{BusyMs: uint64(s.demand.busy.Milliseconds()), Pool: s.pool, Waiting: uint32(len(s.waiting)) + s.unusableRoom(), Requests: s.counts.requests.Load(), Repeats: s.counts.repeats.Load(),
		Failures: s.counts.failures.Load(), InBytes: s.counts.in.Load(), OutBytes: s.counts.out.Load()}
	for _, in := range slices.Concat(s.instances, s.draining) {
		if in.inFlight+in.sockets > 0 {
			l.Websockets += uint32(in.sockets)
			l.InFlight += uint32(in.inFlight)
			l.Slots = append(l.Slots, &joulev1.SlotLoad{LeaseId: in.lease, InFlight: uint32(in.inFlight + in.sockets)})
		}
	}
	l.Callers, l.Keys = s.callerLoads(), s.keyLoads()
	slices.SortFunc(l.Slots, func(a, b *joulev1.SlotLoad) int { return cmp.Compare(a.LeaseId, b.LeaseId) })
	l.Answers = s.answers.snapshot()
	if last == nil {
		last = &joulev1.ServiceLoad{}
	}
	same := l.InFlight == last.InFlight && l.Waiting == last.Waiting && l.BusyMs == last.BusyMs && l.Requests == last.Requests && l.Failures == last.Failures &&
		l.InBytes == last.InBytes && l.OutBytes == last.OutBytes && l.Websockets == last.Websockets && limitedRequests(l) == limitedRequests(last) &&
		l.Answers.GetLatency().Count() == last.Answers.GetLatency().Count()
	return l, !same
}
