package ledger

import "fmt"

// Refused says why a host gets no new lease, whatever the lease: it is retired,
// quarantined, has no offer, or its supplier is suspended or lacks stake (rule F1). "" for
// one that gets them. Amounts are left out, for they move with the rate, and hosts
// hand this on to Nomad, which stores each change.
func (l *Ledger) Refused(id HostID) string {
	h, ok := rowOf(&l.hosts, id)
	record, _ := l.HostRecord(id)
	switch {
	case !ok:
		return "it is not enrolled"
	case h.retired:
		return "it is retired"
	case l.Suspended(h.supplier):
		return "its supplier is suspended"
	case !h.hasOffer:
		return "it has no offer"
	case record.Quarantine == Quarantined:
		return "it is quarantined, because it kept failing: see joule market"
	case len(l.rates) == 0:
		return "" // that is not its supplier's to mend
	}
	least, _ := hourly(Resources{MilliCores: 1, MemoryMiB: 1}, &h.offer)
	if _, ok := l.staked(h.supplier, least); !ok {
		name := l.supplierName(h.supplier)
		return fmt.Sprintf("its supplier %s has too little at stake for another lease: see joule stake show %s", name, name)
	}
	return ""
}
