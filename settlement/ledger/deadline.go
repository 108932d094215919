package ledger

// SetLeaseDeadline ends the time that an open lease can be paid for, Ms from now (rule U11). Its host can
// still report the usage until then. It replaces any other deadline, and 0 lifts that.
type SetLeaseDeadline struct {
	Lease LeaseID
	Ms    uint64
}

// Kind implements Command.
func (*SetLeaseDeadline) Kind() CommandKind { return KindSetLeaseDeadline }

// Fields implements Command.
func (c *SetLeaseDeadline) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "ms", &c.Ms)
}

// BackdateLeaseDeadline ends the time that an open lease can be paid for AgoMs before now (rule R7). It takes back
// nothing that was billed, and leaves an earlier deadline alone.
type BackdateLeaseDeadline struct {
	Lease LeaseID
	AgoMs uint64
}

// Kind implements Command.
func (*BackdateLeaseDeadline) Kind() CommandKind { return KindBackdateLeaseDeadline }

// Fields implements Command.
func (c *BackdateLeaseDeadline) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "ago_ms", &c.AgoMs)
}

// LeaseDeadline is the deadline of an open lease.
type LeaseDeadline struct {
	Lease LeaseID
	Until Time
}

func (d LeaseDeadline) rowID() uint32 { return uint32(d.Lease) }

// Fields implements Lister.
func (d *LeaseDeadline) Fields(f *Fields) {
	Num(f, "lease", &d.Lease)
	Num(f, "until", &d.Until)
}

func (l *Ledger) setLeaseDeadline(c *SetLeaseDeadline) Result {
	le, ok := l.leaseRow(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if le.Reason != CloseNone {
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	}
	if c.Ms == 0 {
		l.deadlines.remove(uint32(c.Lease))
	} else {
		l.deadlines.put(LeaseDeadline{Lease: c.Lease, Until: later(l.now, c.Ms)})
	}
	return Result{}
}

func (l *Ledger) backdateLeaseDeadline(c *BackdateLeaseDeadline) Result {
	le, ok := l.leaseRow(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if le.Reason != CloseNone {
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	}
	// The deadline never falls before the time that is billed. checkDeadline refuses such a lease, so no server could
	// restore a snapshot that has it.
	billedUntil := later(le.Opened, le.Billed.WallMs+le.Standby.WallMs+1)
	until := max(l.now-Time(min(c.AgoMs, uint64(l.now))), billedUntil)
	if old := l.deadlineOf(c.Lease); old == 0 || until < old {
		l.deadlines.put(LeaseDeadline{Lease: c.Lease, Until: until})
	}
	return Result{}
}

// deadlineOf returns a lease's deadline, or 0.
func (l *Ledger) deadlineOf(id LeaseID) Time {
	d, _ := l.deadlines.get(uint32(id))
	return d.Until
}

// billableUntil returns the time up to which a lease's usage is accepted now.
func (l *Ledger) billableUntil(id LeaseID) Time {
	if len(l.deadlines) == 0 {
		return l.now
	}
	if deadline := l.deadlineOf(id); deadline != 0 {
		return min(l.now, deadline)
	}
	return l.now
}

func (l *Ledger) checkDeadline(ck *check, d LeaseDeadline) {
	le, ok := l.leaseRow(d.Lease)
	if !ok || le.Reason != CloseNone || d.Until <= le.Opened || le.Billed.WallMs+le.Standby.WallMs > le.witnessed(d.Until) {
		ck.failf("lease %d can't have the deadline %d", d.Lease, d.Until)
	}
}
