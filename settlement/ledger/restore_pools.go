package ledger

import "fmt"

// stateOfPools adds the pools, which stand after leases and hosts in a ledger's
// life.
func (l *Ledger) stateOfPools(st *State) {
	for i, p := range l.pools.all() {
		st.Pools = append(st.Pools, Pool{ID: PoolID(i), Job: p.job, Group: string(l.texts.text(p.texts, 0)), Epoch: p.epoch, Slots: p.slots, Sized: p.sized, Memo: p.memo.memo()})
	}
	st.Slots, st.Tenures, st.Members = rowsOf(&l.slots), rowsOf(&l.tenures), rowsOf(&l.members)
	for i, h := range l.hosts.all() {
		if h.standbyPercent > 0 {
			st.Standbys = append(st.Standbys, StandbyOffered{Host: HostID(i), Percent: h.standbyPercent})
		}
	}
}

// restorePools restores them, and refuses what later steps could not go on
// from; that they agree with each other is Verify's.
func (l *Ledger) restorePools(st *State) error {
	for i, p := range st.Pools {
		if _, dup := poolNamed(l, p.Job, p.Group); dup || p.ID != PoolID(i+1) || !l.jobs.has(int(p.Job)) ||
			!within([]byte(p.Group), NomadNameBytesMax) || p.Slots == 0 && !p.Sized || p.Slots > PoolSlotsMax || !ValidMemo(p.Memo.Text) || p.Memo.Version == 0 && p.Memo.Text != "" {
			return fmt.Errorf("restore pool %d: %+v", i+1, p)
		}
		row := l.pools.edit(int(addPool(l, p.Job, p.Group)))
		row.slots, row.sized, row.epoch = p.Slots, p.Sized, p.Epoch
		row.memo = p.Memo.row()
	}
	for i, s := range st.Slots {
		p, ok := rowOf(&l.pools, s.Pool)
		if !ok || s.Before != p.last || s.Epoch > p.epoch || s.Holder != 0 && (s.Epoch == 0 || !l.leases.has(uint64(s.Holder))) || s.Suspended && s.Holder == 0 {
			return fmt.Errorf("restore slot %d: %+v", i+1, s)
		}
		if before, _ := rowOf(&l.slots, s.Before); s.Number != before.Number+1 || s.Number > PoolSlotsMax {
			return fmt.Errorf("restore slot %d: number %d after %d", i+1, s.Number, before.Number)
		}
		id, row := l.slots.add()
		*row = s
		l.pools.edit(int(s.Pool)).last = SlotID(id)
	}
	for i, t := range st.Tenures {
		before, ok := rowOf(&l.tenures, t.Before)
		slot, known := rowOf(&l.slots, t.Slot)
		fits := known && t.Epoch <= slot.Epoch || t.isOvertime() && t.Ended
		if t.Before != 0 && (!ok || before.Lease != t.Lease || before.Epoch >= t.Epoch || !before.Ended) || !fits || t.Epoch == 0 ||
			!l.leases.has(uint64(t.Lease)) || t.From < 0 || t.From > l.now || t.Ended && t.Until < t.From || !t.Ended && (slot.Holder != t.Lease || slot.Epoch != t.Epoch) {
			return fmt.Errorf("restore tenure %d: %+v", i+1, t)
		}
		_, row := l.tenures.add()
		*row = t
	}
	for i := range st.Members {
		if err := l.restoreMember(i+1, &st.Members[i]); err != nil {
			return err
		}
	}
	for _, s := range st.Standbys {
		if s.Host == 0 || s.Host > l.HostCount() || s.Percent == 0 || s.Percent > 100 {
			return fmt.Errorf("restore standby offer of host %d: %d %%", s.Host, s.Percent)
		}
		l.hosts.edit(int(s.Host)).standbyPercent = s.Percent
	}
	return nil
}

func (l *Ledger) restoreMember(id int, m *Member) error {
	bad := func() error { return fmt.Errorf("restore member %d: %+v", id, *m) }
	if _, ok := rowOf(&l.pools, m.Pool); !ok || !l.leases.has(uint64(m.Lease)) || m.StandbyPercent > 100 || m.Heard < 0 || m.Heard > l.now {
		return bad()
	}
	for _, t := range [...]TenureID{m.Last, m.Reported} {
		if row, ok := rowOf(&l.tenures, t); t != 0 && (!ok || row.Lease != m.Lease || row.Epoch > l.pools.get(int(m.Pool)).epoch ||
			!row.isOvertime() && l.slots.get(int(row.Slot)).Pool != m.Pool) {
			return bad()
		}
	}
	le := l.leases.edit(int(m.Lease))
	if le.Member != 0 || m.Reported > m.Last || m.Claimed.below(&m.Billed, KnownAll) || le.Claimed.below(&m.Claimed, KnownAll) || le.Billed.below(&m.Billed, KnownAll) {
		return bad()
	}
	number, row := l.members.add()
	*row = *m
	le.Member, le.StandbyPercent = uint32(number), m.StandbyPercent
	return nil
}
