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

// service is one that users can reach, with the tasks that answer them now.
type service struct {
	pool     uint32
	customer *customer
	counts   counts
	waits    waits

	mu        sync.Mutex
	rules     *joulev1.Service // as the servers said it last
	changed   chan struct{}    // closed and replaced when they say something
	instances []*instance      // that hold slots
	draining  []*instance      // that finish requests without one
	runsSince time.Time        // a holder has been running; zero: none is
	drainedAt time.Time        // when a member was last known to drain
	turn      int              // where the search among equals begins
	waiting   []*waiter
	rested    *time.Timer // when one that rests may be tried again
	gone      bool
	work      work
	alarms    *alarms
}

// work is how many requests a service has, waiting or with a task.
type work struct {
	n    int
	said int // as the servers know it
	at   time.Time
	done time.Duration // for how long there were requests until then, all together
}

// change counts one more or one less; mu of the service is held.
func (s *service) change(n int, now time.Time) {
	w := &s.work
	if w.n > 0 {
		w.done += time.Duration(w.n) * now.Sub(w.at)
	}
	w.n, w.at = w.n+n, now
	if w.n > w.said+w.said/4 {
		w.said = w.n
		s.alarms.ring(s)
	}
}

// counts go on from the gateway's start.
type counts struct {
	requests, repeats, failures, in, out atomic.Uint64
}

// update takes what the servers say now. Whoever has lost a slot is cancelled, unless it drains.
func (s *service) update(t Tunnels, rules *joulev1.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.rules != nil {
		close(s.changed)
		if s.countMembers(memberDraining) > 0 {
			s.drainedAt = now
		}
	}
	s.rules, s.changed = rules, make(chan struct{})
	var next []*instance
	for _, slot := range rules.Slots {
		i := slices.IndexFunc(s.instances, func(in *instance) bool { return in.lease == slot.LeaseId && in.epoch == slot.Epoch })
		if i < 0 {
			next = append(next, newInstance(t, slot))
			continue
		}
		in := s.instances[i]
		if in.state != slot.State && slot.State == joulev1.SlotState_SLOT_STATE_RUNNING {
			in.rests, in.failed = time.Time{}, 0
		}
		in.state, in.spared = slot.State, slot.Resting
		next = append(next, in)
	}
	old := s.instances
	s.instances = next
	s.followDrains(old)
	if !s.runs() {
		s.runsSince = time.Time{}
	} else if s.runsSince.IsZero() {
		s.runsSince = now
	}
	s.doubt()
	s.give(now)
}

// runs says whether a holder of a slot is running; mu is held.
func (s *service) runs() bool {
	return slices.ContainsFunc(s.instances, func(in *instance) bool { return in.state == joulev1.SlotState_SLOT_STATE_RUNNING })
}

// doubt has others do what a task was asked whose host is late, where they can: it is lost
// half a second before its slot moves. Nothing is said of it that can't be taken back. mu is
// held.
func (s *service) doubt() {
	others := s.runs()
	for _, in := range s.instances {
		switch late := in.state == joulev1.SlotState_SLOT_STATE_LATE; {
		case late && others:
			in.doubt(errLate)
		case !late && in.late.Err() != nil:
			in.late, in.doubt = context.WithCancelCause(in.over)
		}
	}
}

// lateness ends when a task's host is late.
func (s *service) lateness(in *instance) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	return in.late
}

// end turns everybody away.
func (s *service) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone = true
	close(s.changed)
	for _, in := range s.instances {
		if !in.drains { // else a slow client may still be reading a whole answer
			in.end()
		}
	}
	for _, w := range s.waiting {
		close(w.done)
	}
	s.instances, s.waiting = nil, nil
}

// load is what the servers hear of it; false: nothing has happened since the last one.
func (s *service) load(last *joulev1.ServiceLoad) (*joulev1.ServiceLoad, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.change(0, time.Now())
	s.work.said = s.work.n
	l := &joulev1.ServiceLoad{BusyMs: uint64(s.work.done.Milliseconds()), Pool: s.pool, Waiting: uint32(len(s.waiting)), Requests: s.counts.requests.Load(), Repeats: s.counts.repeats.Load(),
		Failures: s.counts.failures.Load(), InBytes: s.counts.in.Load(), OutBytes: s.counts.out.Load()}
	for _, in := range slices.Concat(s.instances, s.draining) {
		if in.inFlight+in.sockets > 0 {
			l.Websockets += uint32(in.sockets)
			l.InFlight += uint32(in.inFlight)
			l.Slots = append(l.Slots, &joulev1.SlotLoad{LeaseId: in.lease, InFlight: uint32(in.inFlight + in.sockets)})
		}
	}
	slices.SortFunc(l.Slots, func(a, b *joulev1.SlotLoad) int { return cmp.Compare(a.LeaseId, b.LeaseId) })
	if last == nil {
		last = &joulev1.ServiceLoad{}
	}
	same := l.InFlight == last.InFlight && l.Waiting == last.Waiting && l.BusyMs == last.BusyMs && l.Requests == last.Requests && l.Failures == last.Failures &&
		l.InBytes == last.InBytes && l.OutBytes == last.OutBytes && l.Websockets == last.Websockets
	return l, !same
}
