package ledger

const (
	recordWaitMaxMs = 60_000
	// unreportedShare bounds what a dead host loses to one part in so many of the lease's pay.
	unreportedShare = 1000
	// provisionalShare keeps a young lease's running bill from lagging by more than half its age.
	provisionalShare = 2
	// ampleSlices is the share of free money below which a lease reports at the usual pace, since
	// others may soon reclaim its hold.
	ampleSlices = 10
	// recordTravelMs is left for a record to reach the ledger.
	recordTravelMs = 500
)

// RecordWaitMs returns how long after its record seq a lease needs no other (rule U8). It is
// advice to the host and moves no money. 0 asks for the usual pace.
func (l *Ledger) RecordWaitMs(id LeaseID, seq uint64) uint32 {
	wait := l.safeDelayMs(id, seq, unreportedShare)
	if wait == 0 {
		return 0
	}
	le := l.leases.get(int(id))
	if most := l.sliceAtMost(le); most > 0 {
		sliceMs := l.leaseTerms.get(int(id)).sliceMs
		wait = min(wait, uint64(u128{}.addMul(uint64(l.costOf(id, le)/unreportedShare), uint64(sliceMs)).divSat(uint64(most))))
	}
	return uint32(wait - min(wait, recordTravelMs))
}

// ProvisionalMs returns how long after its record seq a lease's records may stay out of the
// ledger (rule U9). Like RecordWaitMs, it is advice to the host.
func (l *Ledger) ProvisionalMs(id LeaseID, seq uint64) uint32 {
	delay := l.safeDelayMs(id, seq, provisionalShare)
	return uint32(delay - min(delay, recordTravelMs))
}

// safeDelayMs returns how long the ledger can do without a lease's next record: at most the
// lease's age divided by ageDivisor, and only while the customer's money certainly lasts.
func (l *Ledger) safeDelayMs(id LeaseID, seq, ageDivisor uint64) uint64 {
	if !l.leases.has(uint64(id)) {
		return 0
	}
	le := l.leases.get(int(id))
	delay := min((le.Billed.WallMs+le.Standby.WallMs)/ageDivisor, recordWaitMaxMs)
	if delay <= recordTravelMs || le.LastSeq != seq || le.Reason != CloseNone || le.Stop != CloseNone {
		return 0
	}
	if l.owed(id, le) > 0 || !l.covers(le, int64(le.Slice)) || l.share(le)/ampleSlices < le.Slice {
		return 0
	}
	// The hold must still have its minimum when the next record arrives.
	sliceMs := l.leaseTerms.get(int(id)).sliceMs
	delay = min(delay, uint64(sliceMs-min(sliceMs, holdMinMs)))
	// Reports and invoices count a charge for the day on which it is recorded. A wait past midnight would move usage to the
	// next day, or to the next month's invoice.
	const day = 24 * hourMs
	return min(delay, day-uint64(l.now)%day)
}

// sliceAtMost is the most that a slice costs in the lease's present state. A standby that becomes
// active makes a record at once.
func (l *Ledger) sliceAtMost(le *LeaseRow) NUSD {
	if le.Member != 0 {
		if last := l.members.get(int(le.Member)).Last; last == 0 || l.tenures.get(int(last)).Ended {
			return NUSD(u128{}.addMul(uint64(le.Slice), uint64(le.StandbyPercent)).divSat(100))
		}
	}
	return le.Slice
}
