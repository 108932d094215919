package meter

import (
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// ExtraReading holds a value for each extra dimension: a counter's total since the task
// started, or a level at the moment.
type ExtraReading [dimension.Extras]struct {
	Value uint64
	Known bool
}

// Extra meters one extra dimension over the whole lease.
type Extra struct {
	Seen    bool     `json:"seen"` // it was read at least once
	Last    uint64   `json:"last"` // the highest counter, or the last level
	Active  ExtraSum `json:"active"`
	Standby ExtraSum `json:"standby"`
}

// ExtraSum is the usage of an extra dimension in one state.
type ExtraSum struct {
	Total     uint64 `json:"total"`
	PendingNs uint64 `json:"pending_ns"` // time of a level that isn't in Total yet
}

// countExtra counts a reading that was taken elapsedNs after the previous boundary. The time
// between two known levels counts at the lower one, so a gap in the readings never bills
// more than was seen at both of its ends.
func (m *Meter) countExtra(r ExtraReading, elapsedNs uint64) {
	for i, now := range r {
		x, counter := &m.Extra[i], dimension.Extra(i).Unit.Counter
		sum := &x.Active
		if m.State == Standby {
			sum = &x.Standby
		}
		if x.Seen && !counter {
			sum.PendingNs += elapsedNs
		}
		if !now.Known {
			continue
		}
		x.Seen = true
		if counter {
			now.Value = max(now.Value, x.Last)
			sum.Total += now.Value - x.Last
		} else {
			x.Active.integrate(min(x.Last, now.Value))
			x.Standby.integrate(min(x.Last, now.Value))
		}
		x.Last = now.Value
	}
}

// integrate counts the whole pending milliseconds at a level.
func (s *ExtraSum) integrate(level uint64) {
	s.Total += level * (s.PendingNs / 1_000_000)
	s.PendingNs %= 1_000_000
}

// ExtraUsage reports the extra dimensions that were ever read.
func (m *Meter) ExtraUsage() (c wire.ExtraClaim) {
	for i, x := range m.Extra {
		if x.Seen {
			c.Known |= 1 << i
			c.Active[i], c.Standby[i] = x.Active.Total, x.Standby.Total
		}
	}
	return c
}
