package failover

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

const (
	// spreadEvery is how often a pool is looked at for slots that share a host or a supplier.
	spreadEvery = time.Second
	// spreadAfter is how long a standby must have been ready before a slot is moved to it.
	spreadAfter = time.Second
)

// occupancy counts the slots of a pool by host and by supplier.
type occupancy struct {
	l         *ledger.Ledger
	hosts     map[ledger.HostID]int
	suppliers map[ledger.SupplierID]int
}

func occupancyOf(l *ledger.Ledger, p *pool) *occupancy {
	o := &occupancy{l: l, hosts: map[ledger.HostID]int{}, suppliers: map[ledger.SupplierID]int{}}
	for _, m := range p.members {
		if at, _ := l.Place(m); at.Slot != 0 {
			o.add(at.Host, 1)
		}
	}
	return o
}

func (o *occupancy) add(host ledger.HostID, n int) {
	o.hosts[host] += n
	o.addToSupplier(host, n)
}

func (o *occupancy) addToSupplier(host ledger.HostID, n int) {
	row, _ := o.l.HostByID(host)
	o.suppliers[row.Supplier] += n
}

// crowding orders hosts by the slots that they hold, then by those that their suppliers hold.
func (o *occupancy) crowding(host ledger.HostID) int {
	row, _ := o.l.HostByID(host)
	return o.hosts[host]*(ledger.PoolSlotsMax+1) + o.suppliers[row.Supplier]
}

// spread asks for one slot to move to a standby whose host or supplier holds fewer, so that
// one failure costs fewer slots (rule S5). Each such move lowers the crowding, so they come
// to an end. Where no move lowers it, a slot goes to a cheaper standby that doesn't raise it.
// spread waits while anything else is going on in the pool.
func (c *Controller) spread(l *ledger.Ledger, id ledger.PoolID, p *pool, now time.Time) {
	if now.Before(p.spreadAt) {
		return
	}
	p.spreadAt = now.Add(spreadEvery)
	slots := l.SlotsOf(id, nil)
	if len(p.members) <= len(slots) || len(p.surplus) > 0 || c.anyMember(p, now, func(h *witness.Heard) bool { return h.Trial || h.Leaving }) {
		return
	}
	free := slices.DeleteFunc(c.standbys(l, id, now), func(h witness.Heard) bool {
		return now.Before(c.coolOffUntil[h.Host]) || now.Sub(h.Since) < spreadAfter || h.Late(now) || h.Draining
	})
	o := occupancyOf(l, p)
	var from *slot
	var to ledger.LeaseID
	best, bestSaving, forCost := 0, 0.0, c.mayMoveForCost(l, p, free)
	for _, at := range slots {
		row, _ := l.Slot(at)
		s := c.slotState(at, row.Epoch, now)
		if !c.healthyUntil(&row, s, now).After(now) {
			return
		}
		if s.pinned || now.Before(s.backoffUntil) {
			continue
		}
		holder, _ := l.Place(row.Holder)
		o.add(holder.Host, -1)
		for i := range free {
			gain, saving := o.crowding(holder.Host)-o.crowding(free[i].Host), 0.0
			if forCost && gain >= best {
				saving = c.saving(l, row.Holder, free[i].Lease)
			}
			if gain > best || gain == best && saving > bestSaving {
				from, to, best, bestSaving = s, free[i].Lease, gain, saving
			}
		}
		o.add(holder.Host, 1)
	}
	switch {
	case best > 0:
		from.requested, from.to = ledger.MoveSpread, to
	case bestSaving > 0:
		from.requested, from.to = ledger.MoveCheaper, to
	}
}
