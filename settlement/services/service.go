package services

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// Service is a pool whose tasks serve users. It is not changed once it is given away.
type Service struct {
	nomad.Service
	Pool     ledger.PoolID
	Customer string
	Address  string     // below the gateways' domain
	Flat     string     // another one, of a single label
	Slots    []Slot     // those that somebody holds
	Keys     [][32]byte // of all hosts with a member, standbys too
	Members  []ledger.LeaseID
	States   []MemberState // of Members
}

// Slot is one that a lease holds, as this server has it.
type Slot struct {
	Number uint16
	Lease  ledger.LeaseID
	Epoch  uint32
	Host   string
	Key    [32]byte // the host's
	State  State
	Rests  bool // it gets nothing new to do (see Directory.Rest)
}

// State is what the slot's holder does, by its own last word.
type State uint8

// The states.
const (
	Unheard State = iota // this server has no word of it
	Waiting              // it doesn't run under the slot's epoch yet, isn't ready, or is about to end
	Running
	Late // it ran, and its heartbeat is overdue
)

// stateOf judges by the witness and the clock alone.
func stateOf(w *witness.Witness, lease ledger.LeaseID, epoch uint32, now time.Time) State {
	h, ok := w.Heard(lease)
	switch {
	case !ok:
		return Unheard
	case h.Epoch != epoch || !h.Ready || h.Draining || h.Ended:
		return Waiting
	case h.Late(now):
		return Late
	}
	return Running
}

// slots reads who holds the slots of a pool.
func slots(l *ledger.Ledger, w *witness.Witness, id ledger.PoolID, now time.Time) []Slot {
	var out []Slot
	for _, at := range l.SlotsOf(id, nil) {
		s, _ := l.Slot(at)
		if s.Holder == 0 {
			continue
		}
		place, _ := l.Place(s.Holder)
		host, _ := l.HostByID(place.Host)
		out = append(out, Slot{Number: s.Number, Lease: s.Holder, Epoch: s.Epoch, Host: host.Name, Key: host.PublicKey,
			State: stateOf(w, s.Holder, s.Epoch, now)})
	}
	return out
}

// again returns the service with its members' present states; itself where none changed.
func (s *Service) again(w *witness.Witness, now time.Time) *Service {
	next := s
	for i := range s.Slots {
		if st := stateOf(w, s.Slots[i].Lease, s.Slots[i].Epoch, now); st != s.Slots[i].State {
			if next == s {
				c := *s
				c.Slots = slices.Clone(s.Slots)
				next = &c
			}
			next.Slots[i].State = st
		}
	}
	var buf [16]MemberState
	states := buf[:0]
	for _, m := range s.Members {
		states = append(states, s.memberState(w, m, now))
	}
	if !slices.Equal(states, s.States) {
		c := *next
		c.States = append([]MemberState(nil), states...)
		next = &c
	}
	return next
}

// resting returns the service with those leases, and no others, getting nothing new to do;
// itself where that is so.
func (s *Service) resting(leases []ledger.LeaseID) *Service {
	next := s
	for i := range s.Slots {
		if rests := slices.Contains(leases, s.Slots[i].Lease); rests != s.Slots[i].Rests {
			if next == s {
				c := *s
				c.Slots = slices.Clone(s.Slots)
				next = &c
			}
			next.Slots[i].Rests = rests
		}
	}
	return next
}
