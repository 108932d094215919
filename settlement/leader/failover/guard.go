package failover

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Guard keeps the observers' own faults from moving slots (rule T3).
type Guard struct {
	MassPPM  uint32        // where more than this share of the hosts is silent at once, it is the network's fault
	MassWait time.Duration // or theirs after all, if it lasts so long
	Watch    time.Duration // for which the leader must have watched without a break
}

// facts are what is known at one look.
type facts struct {
	watching time.Duration // since this server began to lead, or to run again after a pause
	now      ledger.Time
	steady   time.Duration // for which the list of servers is the same
}

// crowd is the hosts that have members, as far as they are silent. It takes a look at all
// of them, so it is kept for a moment.
type crowd struct {
	at     time.Time
	hosts  int
	fell   []time.Time // when those that are silent were last heard
	events []time.Time // when too many fell silent together
}

// together is how far apart hosts may fall silent by one fault of the observers'.
const together = time.Second

// mayMove says whether a holder that is silent for so long may lose its slot. One that fell
// silent together with too many others may not, though they have come back before it.
func (c *Controller) mayMove(l *ledger.Ledger, f *facts, silent time.Duration, now time.Time) bool {
	switch {
	case f.watching < c.cfg.Guard.Watch:
		return false
	case silent > c.cfg.Guard.MassWait:
		return true
	}
	if now.Sub(c.crowd.at) >= again {
		c.count(l, now)
	}
	fell := now.Add(-silent)
	with := func(t time.Time) bool { return t.Sub(fell).Abs() <= together }
	n := 0
	for _, t := range c.crowd.fell {
		if with(t) {
			n++
		}
	}
	if silence.TooMany(n, c.crowd.hosts, c.cfg.Guard.MassPPM) {
		c.crowd.events = append(slices.DeleteFunc(c.crowd.events, func(t time.Time) bool { return with(t) || now.Sub(t) > c.cfg.Guard.MassWait }), fell)
		return false
	}
	return !slices.ContainsFunc(c.crowd.events, with)
}

func (c *Controller) count(l *ledger.Ledger, now time.Time) {
	last, silent := map[ledger.HostID]time.Time{}, map[ledger.HostID]bool{}
	for _, p := range c.pools {
		for _, m := range p.members {
			at, _ := l.Place(m)
			h, ok := c.d.Witness.Heard(m)
			if !ok {
				continue // whoever wasn't heard at all fell silent at no time
			}
			if _, known := last[at.Host]; !known || h.At.After(last[at.Host]) {
				last[at.Host], silent[at.Host] = h.At, c.silent(&h, now)
			}
		}
	}
	c.crowd.at, c.crowd.hosts, c.crowd.fell = now, len(last), c.crowd.fell[:0]
	for host, at := range last {
		if silent[host] {
			c.crowd.fell = append(c.crowd.fell, at)
		}
	}
}
