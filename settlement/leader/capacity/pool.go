package capacity

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

const (
	// drainedAfter is how long a draining member must be idle before it stands by, since
	// gateways' reports lag.
	drainedAfter = 3 * time.Second
	// drainTimeout bounds the wait for a draining member's requests, which may never end.
	drainTimeout = 10 * time.Minute
)

// pool is the controller's state for an autoscaled pool.
type pool struct {
	trend      Trend
	size       Size
	computed   bool   // size comes from the trend, not from the ledger
	unknown    bool   // no gateway reports the load
	scaleError string // why Nomad doesn't run the wanted count

	draining map[ledger.LeaseID]*drainState
	extra    int // temporary slots, for the successors of members that Nomad will stop

	since        map[ledger.LeaseID]time.Time // when members that aren't ready yet were first seen
	startupTimes []time.Duration              // of the latest members

	scale countState
}

// drainState follows a surplus member until it may stand by.
type drainState struct {
	since     time.Time // when it stopped getting new requests
	idleSince time.Time // zero: it has requests
	holds     bool      // it holds a slot
}

// member is an open lease of a pool.
type member struct {
	lease    ledger.LeaseID
	alloc    string
	supplier ledger.SupplierID
	class    ledger.Class
	holds    bool
	ready    bool
	hasGPUs  bool
}

func membersOf(l *ledger.Ledger, w *witness.Witness, s *services.Service) []member {
	out := make([]member, 0, len(s.Members))
	for _, id := range s.Members {
		le, _ := l.Lease(id)
		if le.Reason != ledger.CloseNone {
			continue
		}
		h, heard := w.LastReport(id)
		if h.Leaving || h.Ended {
			continue
		}
		out = append(out, member{lease: id, alloc: le.Alloc, supplier: le.Supplier, class: le.Class, holds: le.Slot != 0, ready: heard && h.Ready,
			hasGPUs: le.Resources.GPUs > 0})
	}
	return out
}

// largestSupplierShare returns the most slots that one supplier's hosts hold.
func largestSupplierShare(members []member) (most int) {
	held := map[ledger.SupplierID]int{}
	for _, m := range members {
		if m.holds {
			held[m.supplier]++
			most = max(most, held[m.supplier])
		}
	}
	return most
}

func readyWithGPUs(members []member) (n int) {
	for _, m := range members {
		if m.ready && m.hasGPUs {
			n++
		}
	}
	return n
}

// chooseSurplus picks the members to drain, and returns how many slots the pool needs now.
// It prefers members that Nomad will stop; these keep their slots until successors run.
func (p *pool) chooseSurplus(members []member, busy map[ledger.LeaseID]uint32, now time.Time) (slots int) {
	doomed := p.scale.toBeStopped(members)
	held, stay := 0, 0
	for _, m := range members {
		if m.holds {
			held++
			if !doomed[m.lease] {
				stay++
			}
		}
	}
	slots = p.size.Active
	p.extra = 0
	if held > stay && stay < slots {
		p.extra = held - stay
		slots = min(slots+p.extra, ledger.PoolSlotsMax)
	}
	var chosen []member
	for _, m := range members {
		if m.holds || doomed[m.lease] {
			chosen = append(chosen, m)
		}
	}
	rank := func(m member) int {
		n := int(busy[m.lease])
		if p.draining[m.lease] == nil {
			n += 1 << 20
		}
		if !doomed[m.lease] {
			n += 1 << 30
		}
		return n
	}
	slices.SortFunc(chosen, func(a, b member) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.lease, a.lease)) })
	next := map[ledger.LeaseID]*drainState{}
	for _, m := range chosen {
		if m.holds {
			if held <= slots {
				continue
			}
			held--
		}
		s := p.draining[m.lease]
		if s == nil {
			s = &drainState{since: now}
		}
		s.holds = m.holds
		if busy[m.lease] > 0 {
			s.idleSince = time.Time{}
		} else if s.idleSince.IsZero() {
			s.idleSince = now
		}
		next[m.lease] = s
	}
	p.draining = next
	return slots
}

// drainingLeases returns the members being drained. If drainedOnly is set, it returns those
// that may stand by now.
func (p *pool) drainingLeases(drainedOnly bool, now time.Time) []ledger.LeaseID {
	var out []ledger.LeaseID
	for id, s := range p.draining {
		if !drainedOnly || !s.holds || !s.idleSince.IsZero() && now.Sub(s.idleSince) >= drainedAfter || now.Sub(s.since) >= drainTimeout {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// recordStartupTimes measures how long new members take to become ready.
func (p *pool) recordStartupTimes(members []member, now time.Time) {
	const kept = 20
	next := map[ledger.LeaseID]time.Time{}
	for _, m := range members {
		since, seen := p.since[m.lease]
		switch {
		case !m.ready && !seen:
			next[m.lease] = now
		case !m.ready:
			next[m.lease] = since
		case seen:
			p.startupTimes = append(p.startupTimes, now.Sub(since))
			p.startupTimes = p.startupTimes[max(len(p.startupTimes)-kept, 0):]
		}
	}
	p.since = next
}

// replacementTime estimates, pessimistically, how long it takes to replace a lost standby.
func (p *pool) replacementTime() time.Duration {
	const (
		unknown = 2 * time.Minute
		noticed = 20 * time.Second // until Nomad knows that a host is lost
	)
	if len(p.startupTimes) == 0 {
		return unknown
	}
	return noticed + slices.Max(p.startupTimes)
}
