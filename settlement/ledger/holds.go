package ledger

import "math"

// How much a lease holds (rule M5). With enough money it is one or two slices. When
// the leases of a job or customer share less, each takes only its share, down to a
// minimum. A lease that can't get the minimum takes it from what the others hold above
// theirs. It is refused or stopped only when that fails too.
//
// Before ReviseRules the minimum is a whole slice, and nothing is shared.

// holdMinMs is the time that the smallest hold pays for. It lasts until the host's
// next record (2 s when money is short) and through Nomad's default kill_timeout (5 s).
const holdMinMs = 10_000

// minimumMs is the time that a hold must cover, for a lease with this slice.
func (l *Ledger) minimumMs(sliceMs uint32) uint32 {
	if l.follows(RevisionDebts) {
		return min(sliceMs, holdMinMs)
	}
	return sliceMs
}

// minimum is what a lease must hold to run on, beyond what it owes.
func (l *Ledger) minimum(id LeaseID, le *LeaseRow) NUSD {
	return le.mostFor(l.extraOf(id), l.minimumMs(l.leaseTerms.get(int(id)).sliceMs))
}

// mostFor is what a hold sets aside for a time: the most that the core dimensions can
// cost, and a provision for the extra ones.
func (le *LeaseRow) mostFor(extra *ExtraLease, ms uint32) NUSD {
	if most, ok := sliceCost(ms, le.Resources, &le.Prices); ok {
		return plus(most, extra.holdFor(ms))
	}
	return math.MaxInt64
}

// plus adds two amounts, and stops at the largest there is.
func plus(a, b NUSD) NUSD { return NUSD(addSat(int64(a), int64(b))) }

// refill raises an open lease's hold to what it owes plus ahead, or plus its share of
// the free money if that is less.
func (l *Ledger) refill(id LeaseID, le *LeaseRow, owed, ahead NUSD) {
	if l.follows(RevisionDebts) {
		minimum := l.minimum(id, le)
		l.reclaim(id, le, plus(owed, minimum))
		ahead = max(minimum, min(ahead, l.share(le)))
	}
	l.raise(id, le, plus(owed, ahead))
}

// coverOwed raises a hold to what its lease owes, and no further.
func (l *Ledger) coverOwed(id LeaseID, le *LeaseRow) {
	owed := l.owed(id, le)
	l.reclaim(id, le, owed)
	l.raise(id, le, owed)
}

// share divides what an open lease could hold by the number of leases that draw on the
// same balance or budget. Many leases so leave about half of the money free for new ones.
func (l *Ledger) share(le *LeaseRow) NUSD {
	funds := NUSD(l.balance(le.balance()) + le.Hold)
	if le.PayIn == JOULE {
		funds = worth(int64(funds), l.rate().NUSDPerJoule)
	}
	budget := plus(l.jobs.get(int(le.Job)).room(le.Budget), le.HeldNUSD)
	return min(funds/NUSD(l.running.count(le.Customer)), budget/NUSD(l.lists.ofJob.get(int(le.Job)).open))
}

// shortfall is what a hold lacks; 0 or less: nothing.
type shortfall struct {
	budget NUSD
	funds  int64 // in the currency that the customer pays in
}

// shortfallOf is what budget and balance lack to raise a lease's hold to want.
// le.Job is 0 for the first lease of a job.
func (l *Ledger) shortfallOf(le *LeaseRow, want NUSD) shortfall {
	var sums job
	if le.Job != 0 {
		sums = *l.jobs.get(int(le.Job))
	}
	account := l.customers.get(int(le.Customer)).account(le.PayIn)
	s := shortfall{funds: l.inPayIn(le, want) - le.Hold - l.balance(account)}
	if more := want - le.HeldNUSD; more > 0 {
		s.budget = more - sums.room(le.Budget)
		if used := sums.charged + sums.held; le.Budget > 0 && used > le.Budget { // the job's budget was lowered
			s.budget = plus(more, used-le.Budget)
		}
	}
	return s
}

// surplus is the part of a hold that its lease can do without.
type surplus struct {
	lease LeaseID
	nusd  NUSD  // as the budget counts it
	funds int64 // in the currency that the customer pays in
}

// surplusOf leaves a lease its minimum, and the price of the time that its host has not
// reported yet. A hold of more than two slices was topped up on purpose, and stays.
func (l *Ledger) surplusOf(id LeaseID, le *LeaseRow) (surplus, bool) {
	minimum := l.minimum(id, le)
	if le.HeldNUSD <= minimum {
		return surplus{}, false
	}
	owed := l.owed(id, le)
	if owed > 0 && !le.Deferred || le.HeldNUSD-owed > plus(le.Slice, le.Slice) {
		return surplus{}, false
	}
	// A host reports its work afterwards. If another lease could take the money for that time, the next record would find
	// the hold too small, and the supplier could go unpaid for work that is done.
	age := uint64(l.now - le.Opened)
	unreported := age - min(age, le.Billed.WallMs+le.Standby.WallMs)
	keep := plus(plus(owed, minimum), le.mostFor(l.extraOf(id), uint32(min(unreported, SliceMsMax))))
	s := surplus{lease: id, nusd: le.HeldNUSD - keep, funds: le.Hold - l.inPayIn(le, keep)}
	return s, s.nusd > 0 && s.funds > 0
}

// findSurplus looks through the customer's other open leases, oldest first, for what a
// hold of want lacks. It returns what it found and what is still lacking, and changes nothing.
func (l *Ledger) findSurplus(id LeaseID, le *LeaseRow, want NUSD) (found []surplus, left shortfall) {
	left = l.shortfallOf(le, want)
	if !l.follows(RevisionDebts) {
		return nil, left
	}
	for at := l.running.first(le.Customer); at != 0 && (left.budget > 0 || left.funds > 0); at = l.running.next(at) {
		other := l.leases.get(int(at))
		// Another job's surplus returns to the balance, but doesn't raise this job's budget. Once only the budget lacks,
		// taking that surplus would shrink a hold for nothing.
		if at == id || left.funds <= 0 && other.Job != le.Job {
			continue
		}
		if s, ok := l.surplusOf(at, other); ok {
			found = append(found, s)
			left.funds -= s.funds
			if other.Job == le.Job {
				left.budget -= s.nusd
			}
		}
	}
	return found, left
}

// reclaim releases the surplus of other leases, as far as a hold of want needs it.
func (l *Ledger) reclaim(id LeaseID, le *LeaseRow, want NUSD) {
	found, _ := l.findSurplus(id, le, want)
	for _, s := range found {
		other := l.leases.edit(int(s.lease))
		l.transfer(&Transfer{Debit: other.hold, Credit: other.balance(), Amount: s.funds, Reason: ReasonRelease, Lease: s.lease})
		other.Hold -= s.funds
		other.HeldNUSD -= s.nusd
		l.jobs.edit(int(other.Job)).held -= s.nusd
	}
}

// raise sets money aside for the lease until its hold covers want, or as much
// of it as the budget and the balance allow.
func (l *Ledger) raise(id LeaseID, le *LeaseRow, want NUSD) {
	sums := l.jobs.edit(int(le.Job))
	if want > le.HeldNUSD {
		want = le.HeldNUSD + min(want-le.HeldNUSD, sums.room(le.Budget))
	} else if le.PayIn == USD {
		return
	}
	before := le.HeldNUSD
	if add := min(l.inPayIn(le, want)-le.Hold, l.balance(le.balance())); add > 0 {
		l.transfer(&Transfer{Debit: le.balance(), Credit: le.hold, Amount: add, Reason: ReasonHold, Lease: id})
		le.Hold += add
	}
	if le.PayIn == USD {
		le.HeldNUSD = NUSD(le.Hold)
	} else {
		// A hold in JOULE counts for the USD that it is worth now, but never
		// for more than the budget let it be set aside for.
		le.HeldNUSD = min(max(want, le.HeldNUSD), worth(le.Hold, l.rate().NUSDPerJoule))
	}
	sums.held += le.HeldNUSD - before
}
