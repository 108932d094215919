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
}

// silences caches which hosts with members are silent, because counting visits them all.
type silences struct {
	at           time.Time
	hosts        int
	lastHeard    []time.Time // of each silent host
	massFailures []time.Time // when too many fell silent together
}

// massWindow is how close in time hosts must fall silent to count as one failure.
const massWindow = time.Second

// mayMove reports whether a silent holder may lose its slot. It may not if it fell silent
// in a mass failure, even after the other hosts are back.
func (c *Controller) mayMove(l *ledger.Ledger, f *round, silent time.Duration, now time.Time) bool {
	switch {
	case f.ledFor < c.cfg.Guard.Watch:
		return false
	case silent > c.cfg.Guard.MassWait:
		return true
	}
	if now.Sub(c.silences.at) >= retryInterval {
		c.countSilentHosts(l, now)
	}
	fell := now.Add(-silent)
	with := func(t time.Time) bool { return t.Sub(fell).Abs() <= massWindow }
	n := 0
	for _, t := range c.silences.lastHeard {
		if with(t) {
			n++
		}
	}
	if silence.TooMany(n, c.silences.hosts, c.cfg.Guard.MassPPM) {
		c.silences.massFailures = append(slices.DeleteFunc(c.silences.massFailures, func(t time.Time) bool { return with(t) || now.Sub(t) > c.cfg.Guard.MassWait }), fell)
		return false
	}
	return !slices.ContainsFunc(c.silences.massFailures, with)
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
	c.silences.at, c.silences.hosts, c.silences.lastHeard = now, len(last), c.silences.lastHeard[:0]
	for host, at := range last {
		if silent[host] {
			c.silences.lastHeard = append(c.silences.lastHeard, at)
		}
	}
}
