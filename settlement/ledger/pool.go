package ledger

import "bytes"

// A pool is the leases of one job's task group that can replace each other. Its
// slots are the places that run at the same time; each is held by at most one
// lease, under an epoch that only grows (rule S1). Epochs are counted over the
// whole pool, so that a record's epoch alone says which tenure it is of. A lease
// that holds no slot is on standby.

// PoolSlotsMax bounds a pool's slots.
const PoolSlotsMax = 256

// Pool is a job's task group with slots.
type Pool struct {
	ID    PoolID
	Job   uint32 // number of the customer's job
	Group string
	Epoch uint32 // the last one
	// Slots are as the last member to join said, and those above are given to nobody any
	// more; of a Sized pool they are how many are held at once.
	Slots uint16
	Sized bool
	Memo  Memo
}

// Fields lists what a pool has that was never sized.
func (p *Pool) Fields(f *Fields) {
	Num(f, "id", &p.ID)
	Num(f, "job", &p.Job)
	f.Text("group", &p.Group)
	Num(f, "epoch", &p.Epoch)
	Num(f, "slots", &p.Slots)
}

// pool is a row of the table of pools.
type pool struct {
	texts textRef // group
	job   uint32
	last  SlotID // of its slots; the others follow by Slot.Before
	epoch uint32 // the last one
	slots uint16
	sized bool
	memo  memoRow
}

// Slot is a place of a pool.
type Slot struct {
	Pool      PoolID
	Before    SlotID // the pool's slot before it; 0: none
	Holder    LeaseID
	Epoch     uint32 // the last one; 0: nobody held it yet
	Number    uint16 // within its pool, from 1
	Suspended bool   // its holder's term is not to be renewed
}

func (s *Slot) Fields(f *Fields) {
	Num(f, "pool", &s.Pool)
	Num(f, "before", &s.Before)
	Num(f, "holder", &s.Holder)
	Num(f, "epoch", &s.Epoch)
	Num(f, "number", &s.Number)
	f.Bool("suspended", &s.Suspended)
}

// Tenure is the time for which a lease holds a slot.
type Tenure struct {
	Lease  LeaseID
	From   Time
	Until  Time   // once it has ended: as far as it is paid
	Slot   SlotID // 0: it is overtime
	Epoch  uint32
	Before TenureID // the lease's tenure before it; 0: none
	Ended  bool
}

func (t *Tenure) Fields(f *Fields) {
	Num(f, "lease", &t.Lease)
	Num(f, "from", &t.From)
	Num(f, "until", &t.Until)
	Num(f, "slot", &t.Slot)
	Num(f, "epoch", &t.Epoch)
	Num(f, "before", &t.Before)
	f.Bool("ended", &t.Ended)
}

// Member is what a lease has besides, if it is one of a pool.
type Member struct {
	Lease      LeaseID
	Pool       PoolID
	Last       TenureID // 0: none yet
	Reported   TenureID // that its last record was of; 0: none yet
	FirstEpoch uint32   // that it was opened under; 0: on standby
	Heard      Time     // when that record was accepted
	// What was claimed and billed before the tenure Reported.
	Claimed, Billed Totals
	StandbyPercent  uint8
}

func (m *Member) Fields(f *Fields) {
	Num(f, "lease", &m.Lease)
	Num(f, "pool", &m.Pool)
	Num(f, "last", &m.Last)
	Num(f, "reported", &m.Reported)
	Num(f, "first_epoch", &m.FirstEpoch)
	Num(f, "heard", &m.Heard)
	f.Totals("claimed", &m.Claimed)
	f.Totals("billed", &m.Billed)
	Num(f, "standby_percent", &m.StandbyPercent)
}

// SuspendSlot ends the renewal of a slot's term: from then on no server
// acknowledges the epoch, so that its holder stops, or is known to be gone.
type SuspendSlot struct {
	Slot  SlotID
	Epoch uint32
}

func (*SuspendSlot) Kind() CommandKind { return KindSuspendSlot }

func (c *SuspendSlot) Fields(f *Fields) {
	Num(f, "slot", &c.Slot)
	Num(f, "epoch", &c.Epoch)
}

// ActivateSlot gives a slot to another lease of its pool, or to the same one
// again. A slot that is held must be suspended before.
type ActivateSlot struct {
	Slot  SlotID
	After uint32 // the slot's last epoch; Result.ID is the new one
	Lease LeaseID
	Until Time // when its holder was last heard, as far as it is paid (rule S2); 0: nobody holds it
	Why   MoveReason
}

func (c *ActivateSlot) Kind() CommandKind {
	switch c.Why {
	case MoveUnsaid:
		return KindActivateSlot
	case MoveStarting, MoveSpread:
		return KindRebalanceSlot
	case MoveCheaper:
		return KindCheaperSlot
	}
	return KindMoveSlot
}

func (c *ActivateSlot) Fields(f *Fields) {
	kind := c.Kind() // before the field that decides it is read
	Num(f, "slot", &c.Slot)
	Num(f, "after", &c.After)
	Num(f, "lease", &c.Lease)
	Num(f, "until", &c.Until)
	if kind != KindActivateSlot {
		at := f.offset()
		if Num(f, "why", &c.Why); c.Kind() != kind {
			f.fail("why", at, "must not be 0, nor a reason of another kind of command")
		}
	}
}

// MemberJoined follows a LeaseOpened of a pool.
type MemberJoined struct {
	Lease          LeaseID
	Pool           PoolID
	Slots          uint16 // that the pool is to have from now on
	StandbyPercent uint8  // of the lease's prices
}

func (*MemberJoined) Kind() EntryKind { return EntryMember }

func (m *MemberJoined) Fields(f *Fields) {
	Num(f, "lease", &m.Lease)
	Num(f, "pool", &m.Pool)
	Num(f, "slots", &m.Slots)
	Num(f, "standby_percent", &m.StandbyPercent)
}

func (m *MemberJoined) lease() LeaseID { return m.Lease }

// SlotTaken begins a lease's tenure of a slot (rule S1).
type SlotTaken struct {
	Slot   SlotID
	Pool   PoolID
	Number uint16 // of the slot in its pool
	Epoch  uint32
	Lease  LeaseID
}

func (*SlotTaken) Kind() EntryKind { return EntrySlotTaken }

func (t *SlotTaken) Fields(f *Fields) {
	Num(f, "slot", &t.Slot)
	Num(f, "pool", &t.Pool)
	Num(f, "number", &t.Number)
	Num(f, "epoch", &t.Epoch)
	Num(f, "lease", &t.Lease)
}

func (t *SlotTaken) lease() LeaseID { return t.Lease }

// SlotLeft ends it.
type SlotLeft struct {
	Slot  SlotID
	Epoch uint32
	Lease LeaseID
	Until Time // as far as it is paid (rule S2)
}

func (*SlotLeft) Kind() EntryKind { return EntrySlotLeft }

func (s *SlotLeft) Fields(f *Fields) {
	Num(f, "slot", &s.Slot)
	Num(f, "epoch", &s.Epoch)
	Num(f, "lease", &s.Lease)
	Num(f, "until", &s.Until)
}

func (s *SlotLeft) lease() LeaseID { return s.Lease }

// SlotSuspended records that an epoch's term is not renewed any more.
type SlotSuspended struct {
	Slot  SlotID
	Epoch uint32
	Lease LeaseID
}

func (*SlotSuspended) Kind() EntryKind { return EntrySlotSuspended }

func (s *SlotSuspended) Fields(f *Fields) {
	Num(f, "slot", &s.Slot)
	Num(f, "epoch", &s.Epoch)
	Num(f, "lease", &s.Lease)
}

func (s *SlotSuspended) lease() LeaseID { return s.Lease }

func poolNamed[T string | []byte](l *Ledger, job uint32, group T) (PoolID, bool) {
	var buf [4 + 2 + NomadNameBytesMax]byte
	key := jobKey(buf[:0], CustomerID(job), group)
	row, ok := l.poolIndex.find(l.hash(key), func(row int) bool {
		p := l.pools.get(row)
		return p.job == job && bytes.HasPrefix(l.texts.from(p.texts), key[4:])
	})
	return PoolID(row), ok
}

func addPool[T string | []byte](l *Ledger, job uint32, group T) PoolID {
	key := jobKey(l.newRecord(), CustomerID(job), group)
	i, p := l.pools.add()
	*p = pool{job: job, epoch: l.firstEpoch(), texts: l.texts.add(key[4:])}
	l.poolIndex.add(l.hash(key), i)
	l.jobNames.edit(int(job)).pooled = true
	l.keepJobName(job)
	return PoolID(i)
}

// join makes a lease that is being opened a member of its group's pool. It gets
// a slot that nobody holds, if there is one.
func (l *Ledger) join(id LeaseID, le *LeaseRow, group string, slots uint16) {
	pid, ok := poolNamed(l, le.Job, group)
	if !ok {
		pid = addPool(l, le.Job, group)
	}
	if row := l.pools.edit(int(pid)); row.sized {
		slots = row.slots
	} else {
		row.slots = slots
	}
	i, m := l.members.add()
	*m = Member{Lease: id, Pool: pid, StandbyPercent: l.hosts.get(int(le.Host)).standbyPercent}
	le.Member, le.StandbyPercent = uint32(i), m.StandbyPercent
	l.note(&MemberJoined{Lease: id, Pool: pid, Slots: slots, StandbyPercent: m.StandbyPercent})
	if s := l.slotFor(pid); s != 0 {
		l.occupy(s, id, m)
		m.FirstEpoch = l.slots.get(int(s)).Epoch
		l.indexTenure(m.Last)
	}
}

// slotFor is the pool's first slot that nobody holds and somebody should, a new one
// if there are to be more; 0: none.
func (l *Ledger) slotFor(id PoolID) SlotID {
	p := l.pools.get(int(id))
	if p.sized && l.held(p) >= p.slots {
		return 0
	}
	var free SlotID
	n := uint16(0)
	for at := p.last; at != 0; {
		s := l.slots.get(int(at))
		n = max(n, s.Number)
		if s.Holder == 0 && (p.sized || s.Number <= p.slots) {
			free = at // numbers fall along the way
		}
		at = s.Before
	}
	if free != 0 || n >= p.slots {
		return free
	}
	l.addSlot(id, n+1)
	return l.pools.get(int(id)).last
}

func (l *Ledger) addSlot(id PoolID, number uint16) *Slot {
	p := l.pools.edit(int(id))
	i, s := l.slots.add()
	*s = Slot{Pool: id, Before: p.last, Number: number}
	p.last = SlotID(i)
	return s
}

// occupy begins a tenure.
func (l *Ledger) occupy(at SlotID, id LeaseID, m *Member) {
	s := l.slots.edit(int(at))
	p := l.pools.edit(int(s.Pool))
	p.epoch++
	s.Epoch, s.Holder, s.Suspended = p.epoch, id, false
	i, t := l.tenures.add()
	*t = Tenure{Lease: id, From: l.now, Slot: at, Epoch: s.Epoch, Before: m.Last}
	m.Last = TenureID(i)
	l.note(&SlotTaken{Slot: at, Pool: s.Pool, Number: s.Number, Epoch: s.Epoch, Lease: id})
}

// vacate ends the tenure of a slot's holder, who is paid until a moment that is
// not before what it has been billed already (rule S2).
func (l *Ledger) vacate(at SlotID, until Time) {
	s := l.slots.edit(int(at))
	m := l.members.get(int(l.leases.get(int(s.Holder)).Member))
	t := l.tenures.edit(int(m.Last))
	if m.Reported == m.Last {
		until = max(until, m.Heard)
	}
	t.Until, t.Ended = max(until, t.From), true
	l.note(&SlotLeft{Slot: at, Epoch: s.Epoch, Lease: s.Holder, Until: t.Until})
	s.Holder, s.Suspended = 0, false
}

// leave ends what a lease that closes holds.
func (l *Ledger) leave(le *LeaseRow) {
	if m := l.members.get(int(le.Member)); m.Last != 0 {
		if t := l.tenures.get(int(m.Last)); !t.Ended {
			l.vacate(t.Slot, l.now)
		}
	}
}

// suspendSlot checks in this order: the slot; its epoch; whether it is held.
func (l *Ledger) suspendSlot(c *SuspendSlot) Result {
	s, ok := rowOf(&l.slots, c.Slot)
	switch {
	case !ok:
		return refuse(CodeNotFound, "slot %d not found", c.Slot)
	case s.Epoch != c.Epoch:
		return refuse(CodeClosed, "slot %d is at epoch %d, not %d", c.Slot, s.Epoch, c.Epoch)
	case s.Holder == 0:
		return refuse(CodeClosed, "slot %d is held by nobody", c.Slot)
	case s.Suspended:
		return Result{}
	}
	l.slots.edit(int(c.Slot)).Suspended = true
	l.note(&SlotSuspended{Slot: c.Slot, Epoch: c.Epoch, Lease: s.Holder})
	return Result{}
}

// activateSlot checks in this order: the reason; the slot; the epoch; whether the
// slot may change hands; the lease; the moment.
func (l *Ledger) activateSlot(c *ActivateSlot) Result {
	if c.Why > MoveCheaper {
		return refuse(CodeInvalid, "why must be at most %d, got %d", MoveCheaper, c.Why)
	}
	s, ok := rowOf(&l.slots, c.Slot)
	switch {
	case !ok:
		return refuse(CodeNotFound, "slot %d not found", c.Slot)
	case s.Epoch != c.After:
		return refuse(CodeClosed, "slot %d is at epoch %d, not %d", c.Slot, s.Epoch, c.After)
	case s.Holder != 0 && !s.Suspended && !c.Why.given():
		return refuse(CodeForbidden, "slot %d is held by lease %d and not suspended", c.Slot, s.Holder)
	}
	if p := l.pools.get(int(s.Pool)); !l.wanted(p, &s) {
		return refuse(CodeClosed, "slot %d is number %d of a pool that is to have %d", c.Slot, s.Number, p.slots)
	}
	le, ok := l.lease(c.Lease)
	switch {
	case !ok:
		return refuse(CodeNotFound, "lease %d not found", c.Lease)
	case le.Reason != CloseNone:
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	case le.Member == 0 || l.members.get(int(le.Member)).Pool != s.Pool:
		return refuse(CodeForbidden, "lease %d is not of the pool of slot %d", c.Lease, c.Slot)
	}
	if t, ok := rowOf(&l.tenures, l.members.get(int(le.Member)).Last); ok && !t.Ended && t.Slot != c.Slot {
		return refuse(CodeForbidden, "lease %d holds slot %d", c.Lease, t.Slot)
	}
	if s.Holder == 0 && c.Until != 0 || c.Until < 0 || c.Until > l.now {
		return refuse(CodeInvalid, "until must be 0 for a slot that nobody holds, else at most now, %d, got %d", l.now, c.Until)
	}
	if s.Holder != 0 {
		l.vacate(c.Slot, c.Until)
	}
	l.occupy(c.Slot, c.Lease, l.members.edit(int(le.Member)))
	l.indexTenure(TenureID(l.tenures.len()))
	epoch := l.slots.get(int(c.Slot)).Epoch
	if c.Why != MoveUnsaid {
		l.note(&SlotMoved{Slot: c.Slot, Epoch: epoch, Lease: c.Lease, Why: c.Why})
	}
	return Result{ID: uint64(epoch)}
}
