package failover

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// surplusOf reports whether a pool is autoscaled, and by how many its holders exceed its
// size.
func surplusOf(l *ledger.Ledger, id ledger.PoolID) (sized bool, surplus int) {
	p, _ := l.Pool(id)
	if !p.Sized {
		return false, 0
	}
	for _, at := range l.SlotsOf(id, nil) {
		if s, _ := l.Slot(at); s.Holder != 0 {
			surplus++
		}
	}
	return true, surplus - int(p.Slots)
}

// SetSurplus names the members that a pool can do without. They release their slots while
// the pool has too many holders, and are the last to get one. Call it after resizing a
// pool.
func (c *Controller) SetSurplus(id ledger.PoolID, leases []ledger.LeaseID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[id]
	if p == nil {
		return // it has no members
	}
	p.surplus = leases
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		if row, _ := l.Pool(id); row.Slots != p.size {
			p.size, p.due = row.Slots, time.Time{}
			c.wake()
		}
		for _, at := range l.SlotsOf(id, nil) {
			row, _ := l.Slot(at)
			s := c.slots[at]
			if s == nil || s.epoch != row.Epoch {
				continue
			}
			if rests := slices.Contains(leases, row.Holder); rests != s.surplus {
				s.surplus = rests
				c.requeue(l, at)
			}
		}
	})
}
