package check

import "time"

// checkBlame reports suppliers whom the ledger blames although their hosts had no fault.
func (c *checker) checkBlame() {
	hosts := map[uint64]string{}
	for _, l := range c.Books.Leases {
		hosts[l.ID] = l.Host
	}
	for _, o := range c.Books.Offences {
		at := time.Duration(o.UnixMs)*time.Millisecond - c.Ahead
		// The hosts are honest, so a lost host is the only offence that can be right.
		if o.Reason != "host lost" || !c.hostAway(hosts[o.Lease], at-time.Hour, at) {
			c.report(Blamed, at, "offence %d: %s: lease L%d on %s", o.ID, o.Reason, o.Lease, hosts[o.Lease])
		}
	}
	for _, p := range c.Pools {
		before := map[uint32]held{}
		for _, t := range c.tenures(p.Name) {
			old, had := before[t.Slot]
			before[t.Slot] = t
			for _, m := range t.lease.Moves {
				if m.At != t.From {
					continue
				}
				c.res.Moves[m.Why]++
				if had && m.Fault == "supplier" && !c.hostAway(old.lease.Host, m.At-recovery, m.At) {
					c.report(Blamed, m.At, "%s: slot %d moved from L%d on %s: %s, fault: supplier", p.Name, t.Slot, old.lease.ID, old.lease.Host, m.Why)
				}
			}
		}
	}
}
