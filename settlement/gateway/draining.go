package gateway

import (
	"slices"
	"time"
)

// A task that drains gets no new requests and keeps those that it has, also after its slot has
// moved (rule W3). Its host cuts them off when their time is over, so the gateway cancels them
// only if that host falls silent.

// idleAgain is after how long a drained task's idle connections are closed once more: an
// HTTP/2 connection counts as idle only a moment after its last answer.
const idleAgain = 100 * time.Millisecond

// followDrains notes which tasks drain, and ends the others that have lost their slots. before
// are the holders until now. mu is held.
func (s *service) followDrains(before []*instance) {
	known := slices.Concat(s.instances, s.draining)
	for _, in := range before {
		if !slices.Contains(s.instances, in) {
			known = append(known, in)
		}
	}
	s.draining = nil
	for _, in := range known {
		state, holds := s.memberState(in.lease), slices.Contains(s.instances, in)
		in.drains = state == memberDraining || in.drains && (!holds || state != memberReady)
		switch {
		case holds:
		case in.drains && state != memberSilent:
			s.draining = append(s.draining, in)
		default:
			in.end()
			continue
		}
		s.finishDrain(in)
	}
}

// finishDrain closes the connections to a draining task once it has no requests left. By that
// its host knows that it may go on with the stop. mu is held.
func (s *service) finishDrain(in *instance) {
	if !in.drains || in.inFlight+in.sockets > 0 {
		return
	}
	go in.closeIdle() // which may wait for the host
	time.AfterFunc(idleAgain, in.closeIdle)
	s.draining = slices.DeleteFunc(s.draining, func(o *instance) bool { return o == in })
}
