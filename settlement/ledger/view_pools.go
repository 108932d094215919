package ledger

// Place is a lease's position in its pool.
type Place struct {
	Host      HostID
	Pool      PoolID // 0: it is of none
	Slot      SlotID // that it holds; 0: it stands by
	Epoch     uint32 // under which it holds it
	Last      uint32 // epoch of its last tenure; 0: it has had none
	Suspended bool   // its slot's term is not to be renewed
	Closed    bool

	MemoVersion uint64 // of its pool's memo
}

// Place returns a lease's position in its pool. It is cheaper than Lease.
func (l *Ledger) Place(id LeaseID) (Place, bool) {
	le, ok := l.leaseRow(id)
	if !ok {
		return Place{}, false
	}
	p := Place{Host: le.Host, Closed: le.Reason != CloseNone}
	if le.Member == 0 {
		return p, true
	}
	m := l.members.get(int(le.Member))
	p.Pool, p.MemoVersion = m.Pool, l.pools.get(int(m.Pool)).memo.version
	if t, ok := rowOf(&l.tenures, m.Last); ok {
		p.Last = t.Epoch
		if !t.Ended {
			p.Slot, p.Epoch, p.Suspended = t.Slot, t.Epoch, l.slots.get(int(t.Slot)).Suspended
		}
	}
	return p, true
}

// MemberCount returns how many leases were ever opened in pools; MemberLease
// returns them by their numbers, from 1 to it.
func (l *Ledger) MemberCount() uint32 { return uint32(l.members.len()) }

// MemberLease returns the lease of a member, or 0 if that is forgotten.
func (l *Ledger) MemberLease(n uint32) LeaseID {
	if !l.members.has(int(n)) {
		return 0
	}
	return l.members.get(int(n)).Lease
}

// PoolCount returns how many pools there are; ids run from 1 to it.
func (l *Ledger) PoolCount() PoolID { return PoolID(l.pools.len()) }

// Pool returns a pool.
func (l *Ledger) Pool(id PoolID) (Pool, bool) {
	p, ok := rowOf(&l.pools, id)
	if !ok {
		return Pool{}, false
	}
	return Pool{ID: id, Job: p.job, Group: string(l.texts.text(p.texts, 0)), Epoch: p.epoch, Slots: p.slots, Sized: p.sized, Memo: p.memo.memo()}, true
}

// PoolJob returns the customer and the name of a pool's job.
func (l *Ledger) PoolJob(p *Pool) (CustomerID, string) {
	return l.jobNames.get(int(p.Job)).customer, l.jobName(p.Job)
}

// SlotsOf appends, in order, the ids of the slots that a pool is to have. For an autoscaled
// pool these are the held slots, and enough free ones to reach its size.
func (l *Ledger) SlotsOf(id PoolID, to []SlotID) []SlotID {
	p, ok := rowOf(&l.pools, id)
	if !ok {
		return to
	}
	from, free := len(to), 0
	if p.sized {
		last, _ := rowOf(&l.slots, p.last)
		held := int(l.held(&p))
		free = int(last.Number) - held - max(int(p.slots)-held, 0) // free slots to skip, from the end
	}
	for at := p.last; at != 0; {
		s := l.slots.get(int(at))
		switch {
		case !p.sized && s.Number > p.slots:
		case p.sized && s.Holder == 0 && free > 0:
			free--
		default:
			to = append(to, at)
		}
		at = s.Before
	}
	for i, j := from, len(to)-1; i < j; i, j = i+1, j-1 {
		to[i], to[j] = to[j], to[i]
	}
	return to
}
