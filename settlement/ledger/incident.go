package ledger

import (
	"cmp"
	"slices"
)

// IncidentsKept is how many incidents are indexed for each customer, and for each job.
const IncidentsKept = 20

// Incident is a slot that a standby took over, or a lease that was cut short.
type Incident struct {
	At    Time
	Lease LeaseID // that took the slot, or closed
	Epoch uint32  // under which it took the slot; 0: it closed
	From  LeaseID // held the slot before; 0: nobody
	Until Time    // as far as From was paid
}

// incidents indexes the latest incidents, so that a reader needn't search the journal. It
// follows from leases and tenures, so no snapshot has it. Its maps are never ranged over.
type incidents struct {
	latest     map[incidentKey][]Incident // newest first
	lastTenure map[SlotID]TenureID
}

type incidentKey struct {
	customer CustomerID
	job      uint32 // 0: all
}

func newIncidents() incidents {
	return incidents{latest: map[incidentKey][]Incident{}, lastTenure: map[SlotID]TenureID{}}
}

func (x *incidents) add(le *LeaseRow, in Incident) {
	for _, key := range [...]incidentKey{{le.Customer, 0}, {le.Customer, le.Job}} {
		list := x.latest[key]
		at, _ := slices.BinarySearchFunc(list, in, func(a, b Incident) int {
			return cmp.Or(cmp.Compare(b.At, a.At), cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Lease, a.Lease))
		})
		x.latest[key] = slices.Insert(list, at, in)[:min(len(list)+1, IncidentsKept)]
	}
}

// indexClose adds a lease that was cut short, and ignores any other.
func (l *Ledger) indexClose(id LeaseID, le *LeaseRow) {
	if le.Reason == CloseFunds || le.Reason == CloseHostLost || le.Reason == CloseOperator {
		l.incidents.add(le, Incident{At: l.leaseTerms.get(int(id)).closed, Lease: id})
	}
}

// indexTenure must see each slot's tenures in order. One that begins with its lease is no incident.
func (l *Ledger) indexTenure(id TenureID) {
	l.ownMaps()
	t := l.tenures.get(int(id))
	le := l.leases.get(int(t.Lease))
	before, _ := rowOf(&l.tenures, l.incidents.lastTenure[t.Slot])
	l.incidents.lastTenure[t.Slot] = id
	if m, _ := rowOf(&l.members, le.Member); m.FirstEpoch != t.Epoch {
		l.incidents.add(le, Incident{At: t.From, Lease: t.Lease, Epoch: t.Epoch, From: before.Lease, Until: before.Until})
	}
}

func (l *Ledger) restoreIncidents() {
	for id, le := range l.leases.all() {
		l.indexClose(LeaseID(id), le)
	}
	for id, t := range l.tenures.all() {
		if !t.isOvertime() {
			l.indexTenure(TenureID(id))
		}
	}
}

// Incidents returns the latest incidents of a customer's job, newest first; "" stands for all jobs.
func (l *Ledger) Incidents(customer CustomerID, job string) []Incident {
	key := incidentKey{customer: customer}
	if job != "" {
		row, ok := jobNamed(l, customer, job)
		if !ok {
			return nil
		}
		key.job = uint32(row)
	}
	var list []Incident
	for _, in := range l.incidents.latest[key] {
		if l.Forgotten(in.Lease) || l.LastForgotten() != 0 && l.outlived(in.At) {
			continue
		}
		// A last holder that ended this long ago may be forgotten, and a restore would find an earlier one in its place.
		if l.Forgotten(in.From) || l.LastForgotten() != 0 && l.now-in.Until >= KeptMsMin {
			in.From, in.Until = 0, 0
		}
		list = append(list, in)
	}
	return list
}
