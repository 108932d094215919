package gateway

import (
	"slices"
	"time"
)

// A task that drains gets no new requests and keeps those that it has, also after its slot has
// moved (rule W3). Its host cuts them off when their time is over, so the gateway cancels them
// only if that host falls silent.

// recloseDelay is when a drained task's idle connections are closed a second time. An
// HTTP/2 connection becomes idle only a moment after its last response.
const recloseDelay = 100 * time.Millisecond

// updateDraining moves former holders that are draining to s.draining, and cancels the
// requests of the other former holders. before are the previous holders; mu is held.
func (s *service) updateDraining(before []*instance) {
	known := slices.Concat(s.instances, s.draining)
	for _, in := range before {
		if !slices.Contains(s.instances, in) {
			known = append(known, in)
		}
	}
	s.draining = nil
	for _, in := range known {
		state, holds := s.memberState(in.lease), slices.Contains(s.instances, in)
		in.draining = state == memberDraining || in.draining && (!holds || state != memberReady)
		switch {
		case holds:
		case in.draining && state != memberSilent:
			s.draining = append(s.draining, in)
		default:
			in.abort()
			continue
		}
		s.finishDrain(in)
	}
}

// finishDrain closes the connections to a draining task once it has no requests left. By that
// its host knows that it may go on with the stop. mu is held.
func (s *service) finishDrain(in *instance) {
	if !in.draining || in.inFlight+in.sockets > 0 {
		return
	}
	go in.closeIdle() // which may wait for the host
	time.AfterFunc(recloseDelay, in.closeIdle)
	s.draining = slices.DeleteFunc(s.draining, func(o *instance) bool { return o == in })
}
