package failover

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Guard keeps faults of the servers or their network from moving slots (rule T3).
type Guard struct {
	MassPPM  uint32        // a larger share of hosts silent at once is taken for a network fault
	MassWait time.Duration // after this long, such hosts count as failed after all
	Watch    time.Duration // how long the leader must have led without a pause
}

// round holds what all pools share in one reconciliation.
type round struct {
	ledFor       time.Duration // since the election or the last pause
	now          ledger.Time
	votersStable time.Duration // how long the list of voting servers has been unchanged
	returning    bool          // see Deps.HostsReturning
}

// silences caches which hosts with members are silent, because counting visits them all.
type silences struct {
	at           time.Time
	hosts        int
	silent       []silentHost
	ofSupplier   map[ledger.SupplierID]int // hosts
	verdicts     map[time.Time]bool        // of tooMany, by the moment that it was asked for
	massFailures []time.Time               // when too many fell silent together
}

type silentHost struct {
	lastHeard time.Time
	supplier  ledger.SupplierID
}

// massWindow is how close in time hosts must fall silent to count as one failure.
const massWindow = time.Second

// mayMove reports whether a silent holder may lose its slot. It may not if it fell silent
// in a mass failure, even after the other hosts are back.
func (c *Controller) mayMove(l *ledger.Ledger, f *round, silent time.Duration, now time.Time) bool {
	switch {
	case f.ledFor < c.cfg.Guard.Watch, f.returning:
		return false
	case silent > c.cfg.Guard.MassWait:
		return true
	}
	if now.Sub(c.silences.at) >= retryInterval {
		c.countSilentHosts(l, now)
	}
	fell := now.Add(-silent)
	with := func(t time.Time) bool { return t.Sub(fell).Abs() <= massWindow }
	if c.silences.tooMany(c.silences.at.Add(fell.Sub(c.silences.at).Round(retryInterval)), c.cfg.Guard.MassPPM) {
		c.silences.massFailures = append(slices.DeleteFunc(c.silences.massFailures, func(t time.Time) bool { return with(t) || now.Sub(t) > c.cfg.Guard.MassWait }), fell)
		return false
	}
	return !slices.ContainsFunc(c.silences.massFailures, with)
}

// tooMany reports whether too many hosts fell silent around a moment. Those of the supplier who has
// lost most count as one, if there are others: a datacenter without power is no fault of the servers.
func (s *silences) tooMany(fell time.Time, sharePPM uint32) bool {
	verdict, known := s.verdicts[fell]
	if known {
		return verdict
	}
	n, worst, lost := 0, ledger.SupplierID(0), map[ledger.SupplierID]int{}
	for _, h := range s.silent {
		if h.lastHeard.Sub(fell).Abs() <= massWindow {
			n, lost[h.supplier] = n+1, lost[h.supplier]+1
			if lost[h.supplier] > lost[worst] || lost[h.supplier] == lost[worst] && h.supplier < worst {
				worst = h.supplier
			}
		}
	}
	others := s.hosts - s.ofSupplier[worst]
	s.verdicts[fell] = silence.TooMany(n, s.hosts, sharePPM) && (others == 0 || silence.TooMany(n-lost[worst]+1, others+1, sharePPM))
	return s.verdicts[fell]
}

func (c *Controller) countSilentHosts(l *ledger.Ledger, now time.Time) {
	last, silent := map[ledger.HostID]time.Time{}, map[ledger.HostID]bool{}
	for _, p := range c.pools {
		for _, m := range p.members {
			at, _ := l.Place(m)
			h, ok := c.d.Witness.LastReport(m)
			if !ok {
				continue // never heard, so there is no time at which it fell silent
			}
			if _, known := last[at.Host]; !known || h.At.After(last[at.Host]) {
				last[at.Host], silent[at.Host] = h.At, c.silent(&h, now)
			}
		}
	}
	c.silences = silences{at: now, hosts: len(last), ofSupplier: map[ledger.SupplierID]int{}, verdicts: map[time.Time]bool{}, massFailures: c.silences.massFailures}
	for id, at := range last {
		host, _ := l.HostByID(id)
		c.silences.ofSupplier[host.Supplier]++
		if silent[id] {
			c.silences.silent = append(c.silences.silent, silentHost{at, host.Supplier})
		}
	}
}
