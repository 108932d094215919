package check

import (
	"slices"
	"strings"
	"time"
)

// still looks for tasks that stood still and went on under the same epoch: one that has lost
// its slot never does.
func (c *checker) still(p Pool) {
	for i := range c.Tasks {
		t := &c.Tasks[i]
		for j := 1; j < len(t.Spans) && t.Pool == p.Name; j++ {
			before, after := t.Spans[j-1], t.Spans[j]
			pause := after.First - before.Last
			if before.Epoch == 0 || before.Epoch != after.Epoch || pause < stillMin || before.Last < c.From || after.First > c.Until {
				continue
			}
			if p.Strict && (c.hostAway(t.Host, before.Last, after.First) || c.serversAway(before.Last, after.First)) {
				continue // it wasn't sure of its slot any more
			}
			c.find(Still, before.Last, "%s: %.8s on %s stood still for %v under epoch %d", p.Name, t.Alloc, t.Host, round(pause), before.Epoch)
		}
	}
}

// hostAway says whether a host had a fault in a time, or one not long before.
func (c *checker) hostAway(host string, from, until time.Duration) bool {
	return slices.ContainsFunc(c.Faults, func(f Fault) bool { return f.Host == host && f.From < until && f.Until+recovery > from })
}

// serversAway says whether, in that time, two servers were away at once. One alone may not
// disturb anybody.
func (c *checker) serversAway(from, until time.Duration) bool {
	for _, a := range c.Faults {
		for _, b := range c.Faults {
			if both := min(a.serves(), b.serves()); a.Server != "" && b.Server != "" && a.Server != b.Server &&
				max(a.From, b.From) < min(both, until) && both > from {
				return true
			}
		}
	}
	return false
}

// serves is when a server hears hosts again after its fault. One that was killed has to read
// up first, for which there must be a leader.
func (f *Fault) serves() time.Duration {
	if strings.HasSuffix(f.What, "killed") {
		return f.Until + recovery/2
	}
	return f.Until + time.Second
}
