package services

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// MemberState is what a member's host says of it. Gateways go by it when they decide how long a
// request waits, whether it is repeated, and whether it goes on after its task's slot has moved.
type MemberState uint8

// The states.
const (
	Silent MemberState = iota
	Starting
	Ready
	Draining // it finishes its requests, also without a slot
	Failed   // it has ended, or isn't ready any more
)

func (s *Service) memberState(w *witness.Witness, lease ledger.LeaseID, now time.Time) MemberState {
	h, heard := w.LastReport(lease)
	switch {
	case !heard:
		return Silent
	case h.Ended:
		return Failed
	case h.Silent(now):
		return Silent
	case h.Draining:
		return Draining
	case h.Starting:
		return Starting
	case !h.Ready:
		return Failed
	case h.Epoch == 0 || s.holds(lease):
		return Ready
	case h.Late(now):
		return Silent
	}
	// The ledger has moved its slot, and the heartbeat that gave it up is still on its way here.
	return Draining
}

func (s *Service) holds(lease ledger.LeaseID) bool {
	for i := range s.Slots {
		if s.Slots[i].Lease == lease {
			return true
		}
	}
	return false
}
