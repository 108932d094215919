package check

import (
	"cmp"
	"slices"
	"time"
)

// held is a tenure and the lease that held it.
type held struct {
	Tenure
	lease *Lease
}

// tenures returns a pool's tenures, ordered by epoch.
func (c *checker) tenures(pool string) (all []held) {
	for i := range c.Books.Leases {
		l := &c.Books.Leases[i]
		for _, t := range l.Tenures {
			if l.Pool == pool {
				all = append(all, held{t, l})
			}
		}
	}
	slices.SortFunc(all, func(a, b held) int { return cmp.Compare(a.Epoch, b.Epoch) })
	return all
}

// checkEpochs reports tasks that ran under an epoch that the ledger didn't give them.
func (c *checker) checkEpochs(p Pool) {
	whose := map[uint32]string{}
	for _, t := range c.tenures(p.Name) {
		whose[t.Epoch] = t.lease.Alloc
	}
	for i := range c.Tasks {
		t := &c.Tasks[i]
		for j, s := range t.Spans {
			if t.Pool != p.Name || s.Epoch == 0 || whose[s.Epoch] == t.Alloc || j > 0 && t.Spans[j-1].Epoch == s.Epoch {
				continue
			}
			c.report(NoSlot, s.First, "%s: %.8s on %s ran under epoch %d, which the books have of %q", p.Name, t.Alloc, t.Host, s.Epoch, whose[s.Epoch])
		}
	}
}

// checkPayments reports slot time paid to two leases, and leases paid for longer than they held slots.
func (c *checker) checkPayments(p Pool) {
	last := map[uint32]held{}
	all := c.tenures(p.Name)
	for _, t := range all {
		if before, ok := last[t.Slot]; ok {
			until := before.Until
			if until == 0 {
				until = c.Until
			}
			if until > t.From {
				c.report(PaidTwice, t.From, "%s: slot %d: L%d is paid under epoch %d for %v after L%d took it under epoch %d",
					p.Name, t.Slot, before.lease.ID, before.Epoch, round(until-t.From), t.lease.ID, t.Epoch)
			}
		}
		last[t.Slot] = t
	}
	for i := range c.Books.Leases {
		l := &c.Books.Leases[i]
		granted := time.Duration(0)
		for _, t := range l.Tenures {
			if t.Until == 0 {
				granted = time.Hour * 1e5 // the tenure is still open
				break
			}
			granted += t.Until - t.From
		}
		// A record's totals are whole ms for each epoch.
		if paid := time.Duration(l.ActiveMs) * time.Millisecond; l.Pool == p.Name && paid > granted+time.Duration(len(l.Tenures))*time.Millisecond {
			c.report(PaidTwice, c.Until, "%s: L%d is paid as active for %v, and had slots for %v", p.Name, l.ID, paid, granted)
		}
	}
}
