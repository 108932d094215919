package failover

import (
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// cheaperShare is what a standby may cost, as a share of a holder's cost, for the slot to move.
// The margin keeps slots from following every new measurement.
const cheaperShare = 0.8

// servingCost returns what it costs extra to have a member serve; 0 if the controller knows no costs.
func (c *Controller) servingCost(l *ledger.Ledger, member ledger.LeaseID) float64 {
	if c.d.ServingCost == nil {
		return 0
	}
	return c.d.ServingCost(l, member)
}

// mayMoveForCost reports whether a pool's members are interchangeable. Those that report metadata or
// progress have data, and a switchover isn't worth a lower price.
func (c *Controller) mayMoveForCost(l *ledger.Ledger, p *pool, free []witness.Heard) bool {
	place, _ := l.Place(p.members[0])
	return c.d.ServingCost != nil && place.MemoVersion == 0 && !slices.ContainsFunc(free, func(h witness.Heard) bool { return h.Progress > 0 })
}

// saving returns how much less a pool costs if a standby serves in place of a holder; 0 if that is too little.
func (c *Controller) saving(l *ledger.Ledger, holder, standby ledger.LeaseID) float64 {
	now, then := c.servingCost(l, holder), c.servingCost(l, standby)
	if then >= cheaperShare*now {
		return 0
	}
	return now - then
}

// isOptional reports whether a move only improves a pool that works.
func isOptional(why ledger.MoveReason) bool {
	return why == ledger.MoveSpread || why == ledger.MoveCheaper
}
