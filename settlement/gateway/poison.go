package gateway

import (
	"context"
	"slices"
	"time"
)

// A request during which its task crashed or hung may be the cause of that, or a bystander. So
// it is repeated once, and only while the pool could do without one more task (rule W9).

// verdictWait is how long the servers may take to say that a task whose connection broke has ended.
const verdictWait = 300 * time.Millisecond

// awaitRepeat returns once a request may go to another task, or says why it may not. tried are
// the leases that had it and gave no answer, waited is its time in queues so far. broke says
// that the last one's connection broke, so that the servers may not know the cause yet.
func (s *service) awaitRepeat(ctx context.Context, tried []uint64, broke bool, waited time.Duration) (refusal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spec.StartMs == 0 {
		return "" // servers of earlier versions list no members
	}
	began := time.Now()
	for ctx.Err() == nil && !s.gone {
		crashed, spares := s.countOutcomes(tried)
		left := time.Until(began.Add(verdictWait))
		unclear := broke && left > 0 && s.memberState(tried[len(tried)-1]) == memberReady
		switch {
		case crashed > 1:
			return "so is the task before it: the request may have caused both failures"
		case unclear && (len(tried) > 1 || spares < 2): // the verdict matters
		case crashed == 0, spares >= 2:
			return ""
		default:
			left = s.restartWait() - waited - time.Since(began)
			if left <= 0 || spares == 0 {
				return "the request may have caused the failure, so it isn't repeated while the service has so few other tasks"
			}
		}
		s.sleep(ctx, s.changed, left)
	}
	return ""
}

// countOutcomes counts how many of the tried leases have ended or hang, and how many others are ready.
// mu is held.
func (s *service) countOutcomes(tried []uint64) (crashed, spares int) {
	spares = s.countMembers(memberReady)
	for _, lease := range slices.Compact(slices.Sorted(slices.Values(tried))) {
		switch s.memberState(lease) {
		case memberFailed:
			crashed++
		case memberReady:
			spares--
		}
	}
	return crashed, spares
}

// restartWait is how long a request waits for Nomad to restart a crashed task; mu is held.
func (s *service) restartWait() time.Duration {
	if ms := s.spec.WaitMs; ms != 0 {
		return time.Duration(ms) * time.Millisecond
	}
	return placeWait
}
