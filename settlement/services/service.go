package services

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// Service is a pool whose tasks serve users. It is immutable once published.
type Service struct {
	nomad.Service
	Pool     ledger.PoolID
	Customer string
	Address  string     // below the gateways' domain
	Flat     string     // a second address, of a single label
	Slots    []Slot     // those that somebody holds
	Keys     [][32]byte // of all hosts with a member, standbys too
	Members  []ledger.LeaseID
	States   []MemberState // of Members

	APIKeys        []nomad.APIKey // that it accepts, if it requires one
	APIKeysVersion uint64         // 0: they aren't known yet
}

// Slot is a held slot, as this server sees it.
type Slot struct {
	Number  uint16
	Lease   ledger.LeaseID
	Epoch   uint32
	Host    string
	Key     [32]byte // the host's
	State   State
	Surplus bool // it gets no new requests (see Directory.SetSurplus)
}

// State is what a slot's holder last reported.
type State uint8

// The states.
const (
	Unheard State = iota // this server has no word of it
	Waiting              // it doesn't run under the slot's epoch yet, isn't ready, or is about to end
	Running
	Late // it ran, and its heartbeat is overdue
)

// stateOf derives a holder's state from its last heartbeat.
func stateOf(w *witness.Witness, lease ledger.LeaseID, epoch uint32, now time.Time) State {
	h, ok := w.LastReport(lease)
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

// withCurrentStates returns a copy with the members' present states, or s if none has
// changed.
func (s *Service) withCurrentStates(w *witness.Witness, now time.Time) *Service {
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

// withSurplus returns a copy in which exactly these leases are surplus, or s if they
// already are.
func (s *Service) withSurplus(leases []ledger.LeaseID) *Service {
	next := s
	for i := range s.Slots {
		if rests := slices.Contains(leases, s.Slots[i].Lease); rests != s.Slots[i].Surplus {
			if next == s {
				c := *s
				c.Slots = slices.Clone(s.Slots)
				next = &c
			}
			next.Slots[i].Surplus = rests
		}
	}
	return next
}
