package failover

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// surplusOf says whether a pool's size follows what there is to do, and how many holders it
// has above that.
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

// Rest says which leases of a pool it can do without. They give their slots up, as long as
// more are held than are to be, and are the last to get one. Call it after a pool was sized.
func (c *Controller) Rest(id ledger.PoolID, leases []ledger.LeaseID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[id]
	if p == nil {
		return // it has no members
	}
	p.spared = leases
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
			if rests := slices.Contains(leases, row.Holder); rests != s.rests {
				s.rests = rests
				c.stir(l, at)
			}
		}
	})
}
