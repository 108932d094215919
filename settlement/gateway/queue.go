package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
)

// claim is what a request needs of a task.
type claim struct {
	prefer  uint64 // the lease that answered this browser before; 0: any
	upgrade bool   // it asks for a WebSocket or the like, and needs room for that, too
	routing
}

// waiter is a queued request.
type waiter struct {
	claim
	assigned *instance     // under its service's lock
	done     chan struct{} // closed once it is given one, or the service is gone
}

// Why a request gets no task.
var (
	errGone = errors.New("the service has ended")
	errFull = errors.New("too many requests wait for this customer's services")
	errWait = errors.New("no task of the service could take the request in time")
)

const (
	// placeWait is how long a request waits while its service has no task at all. It covers
	// Nomad's placement and its default delay before a restart.
	placeWait = 30 * time.Second
	// recheckEvery is how often a waiting request's deadline is worked out anew.
	recheckEvery = time.Second
)

// deadline returns when a request that has queued since began times out (rule W5). Unless
// the job sets a wait, it is longer while tasks are being placed or started. mu is held.
func (s *service) deadline(began time.Time) time.Time {
	if ms := s.spec.WaitMs; ms != 0 {
		return began.Add(time.Duration(ms) * time.Millisecond)
	}
	busy, start := s.customer.limits.Wait, time.Duration(s.spec.StartMs)*time.Millisecond
	switch {
	case !s.runsSince.IsZero(): // what has queued up during a start gets its turn
		return began.Add(min(max(s.runsSince.Sub(began), 0), start) + busy)
	case s.countMembers(memberStarting, memberReady, memberDraining) > 0:
		return began.Add(max(busy, start))
	}
	return began.Add(max(busy, min(start, max(s.drainedAt.Sub(began), 0)+placeWait)))
}

// takes reports whether a task may get a claim and has room for it; mu is held.
func (s *service) takes(in *instance, now time.Time, c claim) bool {
	if !in.serves() || in.inFlight >= int(s.spec.MaxConcurrency) || in.backoffUntil.After(now) {
		return false
	}
	if c.upgrade && s.spec.MaxWebsockets != 0 && in.upgrades >= int(s.spec.MaxWebsockets) {
		return false
	}
	return c.allows(in.lease) && (in.lease != c.avoid || !s.othersRun(&c.routing))
}

// pick returns a task for a claim (rule W2); nil: none has room. One that is preferred comes first, and
// otherwise the least busy. Farther tasks count only once the nearer ones are busy. mu is held.
func (s *service) pick(now time.Time, c claim) *instance {
	busy := func(in *instance) int {
		if c.upgrade {
			return in.upgrades
		}
		return in.inFlight
	}
	var best *instance
	nearest := s.nearestIdle(now, c)
	s.roundRobin++
	for i := range s.instances {
		in := s.instances[(i+s.roundRobin)%len(s.instances)]
		if !s.takes(in, now, c) {
			continue
		}
		if in.lease == c.prefer {
			return in
		}
		if nearest != nil && in != nearest && in.roundTrip() > nearest.roundTrip()+equallyNear {
			continue
		}
		if best == nil || busy(in) < busy(best) {
			best = in
		}
	}
	return best
}

// count adds n requests with a claim to a task's; mu of its service is held.
func (in *instance) count(c claim, n int) {
	in.inFlight += n
	if c.upgrade {
		in.upgrades += n
	}
}

// acquire reserves room on a task for a request, queueing if there is none. waited is the
// request's time in queues so far. Call release afterwards.
func (s *service) acquire(ctx context.Context, c claim, waited time.Duration) (*instance, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gone {
		return nil, errGone
	}
	now := time.Now()
	s.dispatch(now) // queued requests go first
	s.addDemand(1, now)
	if in := s.pick(now, c); in != nil {
		in.count(c, 1)
		return in, nil
	}
	in, err := s.queue(ctx, c, now.Add(-waited))
	if err != nil {
		s.addDemand(-1, time.Now())
		return nil, err
	}
	s.waits.add(time.Since(now))
	return in, nil
}

// queue waits for a task. mu is held, but not during the wait.
func (s *service) queue(ctx context.Context, c claim, began time.Time) (*instance, error) {
	if !s.customer.acquireQueueSlot() {
		return nil, errFull
	}
	defer s.customer.releaseQueueSlot()
	w := &waiter{claim: c, done: make(chan struct{})}
	s.waiting = append(s.waiting, w)
	s.scheduleDispatch(time.Now())
	for w.assigned == nil {
		left := time.Until(s.deadline(began))
		if s.gone {
			return nil, errGone
		}
		if left <= 0 || ctx.Err() != nil {
			s.waiting = slices.DeleteFunc(s.waiting, func(o *waiter) bool { return o == w })
			return nil, cmp.Or(context.Cause(ctx), errWait)
		}
		s.sleep(ctx, w.done, min(left, recheckEvery))
	}
	return w.assigned, nil
}

// sleep lets go of mu until wake is closed, ctx ends, or most has passed.
func (s *service) sleep(ctx context.Context, wake <-chan struct{}, most time.Duration) {
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-wake:
	case <-ctx.Done():
	case <-time.After(most):
	}
}

// release frees a request's room on a task. If the task failed to answer (!ok), it gets no
// requests for a backoff that doubles with each failure.
func (s *service) release(in *instance, c claim, ok bool) {
	const restMin, restMax = 20 * time.Millisecond, time.Second
	s.mu.Lock()
	defer s.mu.Unlock()
	in.count(c, -1)
	now := time.Now()
	s.addDemand(-1, now)
	if ok {
		in.failures = 0
	} else {
		in.backoffUntil = now.Add(min(restMin<<min(in.failures, 10), restMax))
		in.failures++
	}
	s.finishDrain(in)
	s.dispatch(now)
}

// openSocket turns a request that a task has upgraded into a WebSocket, which doesn't count
// against max_concurrency. The function that it returns takes the place of release.
func (s *service) openSocket(in *instance) (closed func()) {
	s.mu.Lock()
	in.sockets++
	s.mu.Unlock()
	s.release(in, claim{}, true)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		in.sockets--
		in.upgrades--
		s.finishDrain(in)
		s.dispatch(time.Now())
	}
}

// dispatch assigns queued requests to tasks with room, oldest first. Plain requests may
// overtake WebSockets for which there is no room. mu is held.
func (s *service) dispatch(now time.Time) {
	socketsFull := false
	for i := 0; i < len(s.waiting); {
		w := s.waiting[i]
		if w.upgrade && socketsFull {
			i++
			continue
		}
		w.assigned = s.pick(now, w.claim)
		if w.assigned == nil && w.selective() { // a task that it rules out may have room for the next request
			i++
			continue
		}
		if w.assigned == nil {
			socketsFull = w.upgrade
			if !socketsFull {
				break
			}
			continue
		}
		w.assigned.count(w.claim, 1)
		close(w.done)
		copy(s.waiting[1:], s.waiting[:i])
		s.waiting = s.waiting[1:]
	}
	s.scheduleDispatch(now)
}

// scheduleDispatch sets a timer to dispatch queued requests when the next backoff ends; mu
// is held.
func (s *service) scheduleDispatch(now time.Time) {
	if len(s.waiting) == 0 {
		return
	}
	var next time.Time
	for _, in := range s.instances {
		if in.backoffUntil.After(now) && (next.IsZero() || in.backoffUntil.Before(next)) {
			next = in.backoffUntil
		}
	}
	if next.IsZero() {
		return
	}
	if s.backoffTimer != nil {
		s.backoffTimer.Stop()
	}
	s.backoffTimer = time.AfterFunc(next.Sub(now), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.dispatch(time.Now())
	})
}
