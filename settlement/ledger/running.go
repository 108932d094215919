package ledger

// runningLeases links each customer's open leases in the order of their ids. It
// follows from the leases, so no snapshot has it.
type runningLeases struct {
	ends  narrow[runningEnds]                     // by customer
	links numbered[runningLink, [256]runningLink] // by lease
}

type runningEnds struct{ first, last, n uint32 }

type runningLink struct{ prev, next uint32 }

// addLease takes the ledger's next lease.
func (r *runningLeases) addLease(c CustomerID, open bool) {
	id, link := r.links.add()
	if !open {
		return
	}
	ends := r.ends.edit(int(c))
	link.prev = ends.last
	if ends.last == 0 {
		ends.first = uint32(id)
	} else {
		r.links.edit(int(ends.last)).next = uint32(id)
	}
	ends.last = uint32(id)
	ends.n++
}

func (r *runningLeases) closeLease(c CustomerID, id LeaseID) {
	ends, link := r.ends.edit(int(c)), *r.links.get(int(id))
	if link.prev == 0 {
		ends.first = link.next
	} else {
		r.links.edit(int(link.prev)).next = link.next
	}
	if link.next == 0 {
		ends.last = link.prev
	} else {
		r.links.edit(int(link.next)).prev = link.prev
	}
	ends.n--
}

func (r *runningLeases) count(c CustomerID) uint32 { return r.ends.get(int(c)).n }

// first and next return 0 where there is no such lease.
func (r *runningLeases) first(c CustomerID) LeaseID { return LeaseID(r.ends.get(int(c)).first) }

func (r *runningLeases) next(id LeaseID) LeaseID { return LeaseID(r.links.get(int(id)).next) }
