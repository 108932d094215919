package check

import (
	"slices"
	"strings"
	"time"
)

// checkPauses reports tasks that paused for no reason and resumed under the same epoch. A task that was
// frozen because it lost its slot resumes under another.
func (c *checker) checkPauses(p Pool) {
	for i := range c.Tasks {
		t := &c.Tasks[i]
		for j := 1; j < len(t.Spans) && t.Pool == p.Name; j++ {
			before, after := t.Spans[j-1], t.Spans[j]
			pause := after.First - before.Last
			if before.Epoch == 0 || before.Epoch != after.Epoch || pause < stillMin || before.Last < c.From || after.First > c.Until {
				continue
			}
			if p.Strict && (c.hostAway(t.Host, before.Last, after.First) || c.serversAway(before.Last, after.First)) {
				continue // its term could not be renewed
			}
			c.report(Still, before.Last, "%s: %.8s on %s stood still for %v under epoch %d", p.Name, t.Alloc, t.Host, round(pause), before.Epoch)
		}
	}
}

// hostAway reports whether a host had a fault, or was recovering from one, during a period.
func (c *checker) hostAway(host string, from, until time.Duration) bool {
	return slices.ContainsFunc(c.Faults, func(f Fault) bool { return f.Host == host && f.From < until && f.Until+recovery > from })
}

// serversAway reports whether two servers were unavailable at once during a period. The loss of one must
// have no effect.
func (c *checker) serversAway(from, until time.Duration) bool {
	for _, a := range c.Faults {
		for _, b := range c.Faults {
			if both := min(a.recoveredAt(), b.recoveredAt()); a.Server != "" && b.Server != "" && a.Server != b.Server &&
				max(a.From, b.From) < min(both, until) && both > from {
				return true
			}
		}
	}
	return false
}

// recoveredAt returns when a server acknowledges hosts again after the fault. A killed one takes longer,
// since it must catch up from a leader.
func (f *Fault) recoveredAt() time.Duration {
	if strings.HasSuffix(f.What, "killed") {
		return f.Until + recovery/2
	}
	return f.Until + time.Second
}
