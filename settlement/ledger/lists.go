package ledger

import (
	"bytes"
	"fmt"
	"sort"
)

// leaseLists index the leases by job and by being open. They are rebuilt from the leases,
// so no snapshot has them.
type leaseLists struct {
	open  leaseSet
	ofJob narrow[jobLeases]             // by job
	next  numbered[uint32, [256]uint32] // by lease: the next of its job; 0: none
	prev  numbered[uint32, [256]uint32] // by lease: the previous of its job; 0: none
	// under are the jobs with a slash in their names, such as PARENT/dispatch-….
	under idSet
}

type jobLeases struct{ first, last, n, open uint32 }

func (x *leaseLists) addJob(row int, name []byte) {
	x.ofJob.addAt(row)
	if bytes.IndexByte(name, '/') >= 0 {
		x.under.add(uint64(row))
	}
}

// addLease links the next lease.
func (x *leaseLists) addLease(job uint32, open bool) {
	id, _ := x.next.add()
	j := x.ofJob.edit(int(job))
	_, prev := x.prev.add()
	*prev = j.last
	if j.n == 0 {
		j.first = uint32(id)
	} else {
		*x.next.edit(int(j.last)) = uint32(id)
	}
	j.last = uint32(id)
	j.n++
	if open {
		j.open++
		x.open.add(uint64(id))
	}
}

func (x *leaseLists) closeLease(id LeaseID, job uint32) {
	x.ofJob.edit(int(job)).open--
	x.open.remove(uint64(id))
}

// removeLease unlinks a closed lease.
func (x *leaseLists) removeLease(id int, job uint32) {
	j, prev, next := x.ofJob.edit(int(job)), *x.prev.get(id), *x.next.get(id)
	if prev == 0 {
		j.first = next
	} else {
		*x.next.edit(int(prev)) = next
	}
	if next == 0 {
		j.last = prev
	} else {
		*x.prev.edit(int(next)) = prev
	}
	j.n--
	x.prev.remove(id)
	x.next.remove(id)
}

// NextOpenLease returns the first lease above after that is open; false: none is.
func (l *Ledger) NextOpenLease(after LeaseID) (LeaseID, bool) {
	id, ok := l.lists.open.next(uint64(after) + 1)
	return LeaseID(id), ok
}

// LeasesBefore returns the number of the last lease that was opened before a time, or 0. If it
// returns a forgotten lease, the answer is that lease or an earlier one.
func (l *Ledger) LeasesBefore(t Time) LeaseID {
	rows := &l.leases.slab
	gone := rows.gone.last()
	count := sort.Search(rows.len()-gone, func(i int) bool { return rows.get(gone+i+1).Opened >= t })
	return LeaseID(l.leases.gaps.number(gone + count))
}

// CustomerOf returns a lease's customer, or 0 if there is no such lease.
func (l *Ledger) CustomerOf(id LeaseID) CustomerID {
	if le, ok := l.leaseRow(id); ok {
		return le.Customer
	}
	return 0
}

// ChargedForGoodBefore reports whether a lease was closed before a time and can't be charged later.
// One that is paid in JOULE can, since its charge may wait for a rate (rule M6). It is cheaper than Lease.
func (l *Ledger) ChargedForGoodBefore(id LeaseID, t Time) bool {
	le, ok := l.leaseRow(id)
	if !ok || le.PayIn == JOULE {
		return false
	}
	closed := l.leaseTerms.get(int(id)).closed
	return closed != 0 && closed < t
}

// LeasesOfJob returns the ids above after of a job's leases, in order, at most limit.
func (l *Ledger) LeasesOfJob(customer CustomerID, name string, after LeaseID, limit int) []LeaseID {
	job, ok := jobNamed(l, customer, name)
	if !ok {
		return nil
	}
	at := l.lists.ofJob.get(job).first
	if le, ok := l.leaseRow(after); ok && int(le.Job) == job {
		at = *l.lists.next.get(int(after))
	}
	var out []LeaseID
	for ; at != 0 && len(out) < limit; at = *l.lists.next.get(int(at)) {
		if LeaseID(at) > after {
			out = append(out, LeaseID(at))
		}
	}
	return out
}

// PreviousOfJob returns the lease that the same job opened before this one, or 0.
func (l *Ledger) PreviousOfJob(id LeaseID) LeaseID {
	if !l.leases.has(uint64(id)) {
		return 0
	}
	return LeaseID(*l.lists.prev.get(int(id)))
}

// JobsUnder returns the names of a customer's jobs that begin with a name and a slash.
func (l *Ledger) JobsUnder(customer CustomerID, name string) []string {
	prefix := []byte(name + "/")
	var out []string
	for row, ok := l.lists.under.next(0); ok; row, ok = l.lists.under.next(row + 1) {
		n := l.jobNames.get(int(row))
		if text := l.texts.text(n.texts, 0); n.customer == customer && bytes.HasPrefix(text, prefix) {
			out = append(out, string(text))
		}
	}
	return out
}

// verifyLists checks that the lists have every lease once, where it belongs.
func (l *Ledger) verifyLists() error {
	want := make([]jobLeases, l.jobs.len()+1)
	open := 0
	for i, le := range l.leases.all() {
		j := &want[le.Job]
		if got := *l.lists.prev.get(i); got != j.last {
			return fmt.Errorf("verify lease %d: the previous of its job is %d, want %d", i, got, j.last)
		}
		if j.n == 0 {
			j.first = uint32(i)
		} else if got := *l.lists.next.get(int(j.last)); got != uint32(i) {
			return fmt.Errorf("verify lease %d: the next of its job is %d, want %d", j.last, got, i)
		}
		j.last = uint32(i)
		j.n++
		if le.Reason == CloseNone {
			j.open++
			open++
		}
		if l.lists.open.has(uint64(i)) != (le.Reason == CloseNone) {
			return fmt.Errorf("verify lease %d: among the open ones %v", i, le.Reason != CloseNone)
		}
	}
	if open != l.lists.open.n || l.lists.next.len() != l.leases.len() || l.lists.ofJob.len() != l.jobs.len() {
		return fmt.Errorf("verify lists: %d open leases of %d, want %d of %d", l.lists.open.n, l.lists.next.len(), open, l.leases.len())
	}
	for i, j := range l.lists.ofJob.all() {
		if *j != want[i] || j.n > 0 && *l.lists.next.get(int(j.last)) != 0 {
			return fmt.Errorf("verify job %d: it lists %+v, want %+v", i, *j, want[i])
		}
	}
	return nil
}
