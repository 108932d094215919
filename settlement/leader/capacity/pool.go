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
	// quiet is how long a member without requests was given nothing new before it stands by:
	// a gateway may be behind with what it says, and with what it hears.
	quiet = 3 * time.Second
	// busyMost is how long requests are waited for. They may be connections without an end.
	busyMost = 10 * time.Minute
)

// pool is one that follows what there is to do.
type pool struct {
	trend   Trend
	size    Size
	judged  bool   // size is more than what it had at first
	unknown bool   // nobody says what there is to do
	trouble string // why Nomad doesn't run as many tasks

	spared map[ledger.LeaseID]*spared
	extra  int // slots that it has for a while, until others have taken over

	since    map[ledger.LeaseID]time.Time // when members that aren't ready yet were first seen
	readyFor []time.Duration              // the last ones took to become ready

	scale scale
}

// spared is a member that a pool can do without.
type spared struct {
	since time.Time // it gets nothing new
	free  time.Time // since when it has nothing to do; zero: it has
	holds bool      // a slot
}

// member is an open lease of a pool.
type member struct {
	lease    ledger.LeaseID
	alloc    string
	supplier ledger.SupplierID
	class    ledger.Class
	holds    bool
	ready    bool
}

func membersOf(l *ledger.Ledger, w *witness.Witness, s *services.Service) []member {
	out := make([]member, 0, len(s.Members))
	for _, id := range s.Members {
		le, _ := l.Lease(id)
		if le.Reason != ledger.CloseNone {
			continue
		}
		h, heard := w.Heard(id)
		if h.Leaving || h.Ended {
			continue
		}
		out = append(out, member{lease: id, alloc: le.Alloc, supplier: le.Supplier, class: le.Class, holds: le.Slot != 0, ready: heard && h.Ready})
	}
	return out
}

// share is the most slots that one supplier's hosts hold.
func share(members []member) (most int) {
	held := map[ledger.SupplierID]int{}
	for _, m := range members {
		if m.holds {
			held[m.supplier]++
			most = max(most, held[m.supplier])
		}
	}
	return most
}

// spare chooses who is to stand by, and returns how many slots the pool is to have now. Those
// that Nomad will end come first; they hold slots until others do.
func (p *pool) spare(members []member, busy map[ledger.LeaseID]uint32, now time.Time) (slots int) {
	doomed := p.scale.doomed(members)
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
	if p.extra = 0; held > stay && stay < slots {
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
		if p.spared[m.lease] == nil {
			n += 1 << 20
		}
		if !doomed[m.lease] {
			n += 1 << 30
		}
		return n
	}
	slices.SortFunc(chosen, func(a, b member) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.lease, a.lease)) })
	next := map[ledger.LeaseID]*spared{}
	for _, m := range chosen {
		if m.holds {
			if held <= slots {
				continue
			}
			held--
		}
		s := p.spared[m.lease]
		if s == nil {
			s = &spared{since: now}
		}
		if s.holds = m.holds; busy[m.lease] > 0 {
			s.free = time.Time{}
		} else if s.free.IsZero() {
			s.free = now
		}
		next[m.lease] = s
	}
	p.spared = next
	return slots
}

// leases returns those that are spared, or of them those that may stand by now.
func (p *pool) leases(may bool, now time.Time) []ledger.LeaseID {
	var out []ledger.LeaseID
	for id, s := range p.spared {
		if !may || !s.holds || !s.free.IsZero() && now.Sub(s.free) >= quiet || now.Sub(s.since) >= busyMost {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// ready notes how long members take until they are ready.
func (p *pool) ready(members []member, now time.Time) {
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
			p.readyFor = append(p.readyFor, now.Sub(since))
			p.readyFor = p.readyFor[max(len(p.readyFor)-kept, 0):]
		}
	}
	p.since = next
}

// refill is how long it takes nearly always until there is another standby.
func (p *pool) refill() time.Duration {
	const (
		unknown = 2 * time.Minute
		noticed = 20 * time.Second // that a host is lost, and by Nomad
	)
	if len(p.readyFor) == 0 {
		return unknown
	}
	return noticed + slices.Max(p.readyFor)
}
