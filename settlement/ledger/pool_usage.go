package ledger

// A member's records say their epoch, and its active totals count from the
// beginning of that (rule U2). The lease's own go on over all epochs.

// tenureOf finds the tenure of the lease that a record is of, none before the
// one that it last reported. A record of epoch 0 is of no tenure.
func (l *Ledger) tenureOf(m *Member, epoch uint32) (_ TenureID, ok bool) {
	if epoch == 0 {
		return 0, m.Reported == 0
	}
	for id := m.Last; id != 0; {
		t := l.tenures.get(int(id))
		if t.Epoch == epoch {
			return id, true
		}
		if id == m.Reported {
			break
		}
		id = t.Before
	}
	return 0, false
}

// claim is a member's record with active totals over all epochs, and the tenure
// that it is of; ok is false for an epoch that the lease does not have, or not
// any more.
func (l *Ledger) claim(le *LeaseRow, r *Record) (_ *Record, _ TenureID, ok bool) {
	m := l.members.get(int(le.Member))
	id, ok := l.tenureOf(m, r.Epoch)
	if !ok && l.beforeRecovery(r.Lease, r.Epoch) {
		// The tenure was lost. Nothing proves it, so its active time isn't paid. Standby time and the end count.
		all := *r
		all.Active = le.Claimed
		return &all, m.Reported, true
	}
	if !ok || id == 0 && r.Active != (Totals{}) {
		return nil, 0, false
	}
	before := m.Claimed
	if id != m.Reported {
		before = le.Claimed
	}
	all := *r
	all.Active = before.plus(&r.Active)
	return &all, id, true
}

// accepted takes note of the tenure of an accepted record, before its claims
// are taken.
func (l *Ledger) accepted(le *LeaseRow, id TenureID) {
	m := l.members.edit(int(le.Member))
	if m.Reported != id {
		m.Reported, m.Claimed, m.Billed = id, le.Claimed, le.Billed
	}
	m.Heard = l.now
}

// boundMember is bound for a member: it is paid for no more active time than it
// held its slot (rules U6, S2). Totals don't say when: where it stood still for a while,
// as much of what it ran after it had lost the slot is paid, never more than its tenure.
func (l *Ledger) boundMember(le *LeaseRow, billableUntil Time) {
	m := l.members.get(int(le.Member))
	witnessed := le.witnessed(billableUntil)
	if m.Reported != 0 {
		t := l.tenures.get(int(m.Reported))
		until := l.now
		if t.Ended {
			until = t.Until
		}
		claim := le.Claimed.minus(&m.Claimed)
		var billed Totals
		le.cut(&billed, &claim, min(uint64(until-t.From), witnessed-le.Standby.WallMs-m.Billed.WallMs))
		le.Billed = m.Billed.plus(&billed)
	}
	le.cut(&le.Standby, &le.ClaimedStandby, witnessed-le.Billed.WallMs)
}

// plus is the sum of both, each total at most MaxUint64.
func (t *Totals) plus(u *Totals) Totals {
	return Totals{WallMs: satSum(t.WallMs, u.WallMs), CPUMs: satSum(t.CPUMs, u.CPUMs),
		GPUMs: satSum(t.GPUMs, u.GPUMs), MemoryMiBMs: satSum(t.MemoryMiBMs, u.MemoryMiBMs)}
}

// minus is what t has above u.
func (t *Totals) minus(u *Totals) Totals {
	return Totals{WallMs: t.WallMs - u.WallMs, CPUMs: t.CPUMs - u.CPUMs, GPUMs: t.GPUMs - u.GPUMs, MemoryMiBMs: t.MemoryMiBMs - u.MemoryMiBMs}
}

// standby are the prices of standby time: the percentage of each, rounded down
// to a whole nUSD per hour (rule S3).
func (p *Prices) standby(percent uint8) Prices {
	part := func(v NUSD) NUSD { return v * NUSD(percent) / 100 }
	return Prices{Base: part(p.Base), CPU: part(p.CPU), GPU: part(p.GPU), Memory: part(p.Memory)}
}
