package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// standbys are the members of a pool that can take a slot now.
func (c *Controller) standbys(l *ledger.Ledger, id ledger.PoolID, now time.Time) (free []witness.Heard) {
	for _, m := range c.pools[id].members {
		if at, _ := l.Place(m); at.Slot != 0 {
			continue
		}
		h, ok := c.d.Witness.LastReport(m)
		if ok && h.Ready && !h.Leaving && !h.Ended && (h.Epoch == 0 || l.LostEpoch(m, h.Epoch)) && !c.silent(&h, now) {
			free = append(free, h)
		}
	}
	return free
}

// rank sorts standbys, best first. One that runs under a lost epoch comes first. Then it avoids, in this order: less progress, versions on trial, surplus
// members, hosts that failed lately, hosts and suppliers that hold many slots, higher costs, and
// long terms, which make the next failover slow. Ties go to the one that has been ready longest.
func (c *Controller) rank(l *ledger.Ledger, free []witness.Heard, p *pool, o *occupancy, now time.Time) {
	flaws := func(h *witness.Heard) (n int) {
		for _, flaw := range [...]bool{h.Trial, slices.Contains(p.surplus, h.Lease), now.Before(c.coolOffUntil[h.Host])} {
			n *= 2
			if flaw {
				n++
			}
		}
		return n
	}
	costs := make(map[ledger.LeaseID]float64, len(free))
	for _, h := range free {
		costs[h.Lease] = c.servingCost(l, h.Lease)
	}
	slices.SortFunc(free, func(a, b witness.Heard) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Progress, a.Progress), cmp.Compare(flaws(&a), flaws(&b)), cmp.Compare(o.crowding(a.Host), o.crowding(b.Host)),
			cmp.Compare(costs[a.Lease], costs[b.Lease]), cmp.Compare(a.Term/time.Second, b.Term/time.Second), a.Since.Compare(b.Since), cmp.Compare(a.Lease, b.Lease))
	})
}

// anyMember says whether a pool has a member that is heard and matches.
func (c *Controller) anyMember(p *pool, now time.Time, match func(*witness.Heard) bool) bool {
	return slices.ContainsFunc(p.members, func(m ledger.LeaseID) bool {
		h, ok := c.d.Witness.LastReport(m)
		return ok && !h.Ended && !h.Silent(now) && match(&h)
	})
}

// pick returns the standby want, or the first if want is 0; nil if there is none.
func pick(free []witness.Heard, want ledger.LeaseID) *witness.Heard {
	for i := range free {
		if want == 0 || free[i].Lease == want {
			return &free[i]
		}
	}
	return nil
}
