package ledger

// Overtime is the time that a member of a pool runs without a slot: while it starts, isn't
// ready, or finishes its users' requests. It costs what time in a slot costs (rule S4). The
// ledger keeps it as a tenure without a slot whose end is known in advance, so usage records
// name it by an epoch and are bounded by it as by any other tenure.

// OvertimeMsMax is how far ahead one command may grant overtime.
const OvertimeMsMax = 3_600_000

// GrantOvertime lets a member without a slot be billed as active for the next Ms. It extends
// the member's overtime if that was its last tenure. Result.ID is the epoch.
type GrantOvertime struct {
	Lease LeaseID
	Ms    uint64
}

func (*GrantOvertime) Kind() CommandKind { return KindGrantOvertime }

func (c *GrantOvertime) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "ms", &c.Ms)
}

// OvertimeGranted begins or extends a lease's overtime.
type OvertimeGranted struct {
	Lease LeaseID
	Epoch uint32
	Until Time
}

func (*OvertimeGranted) Kind() EntryKind { return EntryOvertime }

func (o *OvertimeGranted) Fields(f *Fields) {
	Num(f, "lease", &o.Lease)
	Num(f, "epoch", &o.Epoch)
	Num(f, "until", &o.Until)
}

func (o *OvertimeGranted) lease() LeaseID { return o.Lease }

func (t *Tenure) isOvertime() bool { return t.Slot == 0 }

// grantOvertime checks in this order: the time; the lease; whether it holds a slot.
func (l *Ledger) grantOvertime(c *GrantOvertime) Result {
	le, ok := l.lease(c.Lease)
	switch {
	case c.Ms == 0 || c.Ms > OvertimeMsMax:
		return refuse(CodeInvalid, "ms must be from 1 to %d, got %d", OvertimeMsMax, c.Ms)
	case !ok:
		return refuse(CodeNotFound, "lease %d not found", c.Lease)
	case le.Reason != CloseNone:
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	case le.Member == 0:
		return refuse(CodeForbidden, "lease %d is of no pool", c.Lease)
	}
	m := l.members.edit(int(le.Member))
	last, ok := rowOf(&l.tenures, m.Last)
	if ok && !last.Ended {
		return refuse(CodeForbidden, "lease %d holds slot %d", c.Lease, last.Slot)
	}
	if !ok || !last.isOvertime() {
		p := l.pools.edit(int(m.Pool))
		p.epoch++
		i, t := l.tenures.add()
		*t = Tenure{Lease: c.Lease, From: l.now, Epoch: p.epoch, Before: m.Last, Ended: true}
		m.Last = TenureID(i)
	}
	t := l.tenures.edit(int(m.Last))
	t.Until = max(t.Until, l.now+Time(c.Ms))
	l.note(&OvertimeGranted{Lease: c.Lease, Epoch: t.Epoch, Until: t.Until})
	return Result{ID: uint64(t.Epoch)}
}

// Overtime returns a lease's last tenure if that is overtime.
func (l *Ledger) Overtime(id LeaseID) (Tenure, bool) {
	le, ok := l.leaseRow(id)
	if !ok || le.Member == 0 {
		return Tenure{}, false
	}
	t, ok := rowOf(&l.tenures, l.members.get(int(le.Member)).Last)
	if !ok || !t.isOvertime() {
		return Tenure{}, false
	}
	return t, true
}
