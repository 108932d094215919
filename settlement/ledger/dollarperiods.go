package ledger

import (
	"math"
	"slices"
	"sort"
)

// claimPeriodsMax is how many periods of a supplier can still be repriced. It bounds the ledger's memory.
const claimPeriodsMax = 128

// periodEarnings is the part of a period that usage records change. The supplier's row has the earnings
// that its claimBook doesn't have yet.
type periodEarnings struct {
	rateRange
	earned      DollarClaim
	number      uint32
	newestLease LeaseID // that has earned in this period or before
}

// Fields implements Lister.
func (e *periodEarnings) Fields(f *Fields) {
	Num(f, "lowest_rate", &e.lowest)
	Num(f, "highest_rate", &e.highest)
	e.earned.Fields(f)
	Num(f, "period", &e.number)
	Num(f, "newest_lease", &e.newestLease)
}

func (e *periodEarnings) isValid() bool { return min(e.lowest, e.highest) >= 0 && areValid(e.earned) }

// claimPeriod is some earnings, what was deducted from them, and the payouts that came before the next earnings.
type claimPeriod struct {
	periodEarnings
	deductions
	payouts DollarClaim // as they were paid: JOULE, and the USD of sales
	cover   DollarClaim // the deductions that the supplier has paid with JOULE outside its claim

	paysEarlier bool // payouts of earlier periods had moved here before the next earnings came
}

// Fields implements Lister.
func (p *claimPeriod) Fields(f *Fields) {
	p.periodEarnings.Fields(f)
	p.takenBack.Fields(f)
	p.penalties.Fields(f)
	p.uncollected.Fields(f)
	Num(f, "cheapest", &p.cheapest)
	p.payouts.Fields(f)
	p.cover.Fields(f)
	f.Bool("pays_earlier", &p.paysEarlier)
}

// periodSpan has the periods from first up to, but not including, end. It is empty if they aren't known.
type periodSpan struct{ first, end uint32 }

func onlyPeriod(number uint32) periodSpan { return periodSpan{number, number + 1} }

// Fields implements Lister.
func (s *periodSpan) Fields(f *Fields) {
	Num(f, "first_period", &s.first)
	Num(f, "end_period", &s.end)
}

func (s *periodSpan) include(other periodSpan) {
	if s.end == 0 {
		*s = other
	} else if other.end != 0 {
		*s = periodSpan{min(s.first, other.first), max(s.end, other.end)}
	}
}

// claimChange is what one event adds to some periods.
type claimChange struct {
	deductions
	shares  periodShares // the proportions in which periods bear what is taken back
	periods periodSpan   // the last one gets penalties and payouts
	payout  DollarClaim
}

// claimBook has a supplier's periods, with the events that are final. Open payouts and fines in escrow
// are added for each fold, so nothing has to be undone if they are cancelled.
type claimBook struct {
	supplier SupplierID
	periods  []claimPeriod
	sold     NJ // what these periods' sales have in fact taken, open sales included
	released NJ // claimPool.released before the first period

	// fromStake is what the stake has paid of final fines. If a void or a cancelled sale lets the claim bear
	// those fines, that much of the balance replaces the stake, and a payout doesn't take it first.
	fromStake NJ

	requests []claimChange // the open withdrawals in JOULE; never stored, see openRequests
}

func (b claimBook) rowID() uint32 { return uint32(b.supplier) }

// Fields implements Lister.
func (b *claimBook) Fields(f *Fields) {
	Num(f, "supplier", &b.supplier)
	List(f, "periods", &b.periods)
	Num(f, "sold", &b.sold)
	Num(f, "released", &b.released)
	Num(f, "from_stake", &b.fromStake)
}

func checkClaimBook(ck *check, b claimBook) {
	ck.within("periods", uint64(len(b.periods)), 1, claimPeriodsMax)
	ck.within("released", uint64(b.released), 0, math.MaxInt64)
	ck.within("from_stake", uint64(b.fromStake), 0, math.MaxInt64)
	for _, p := range b.periods {
		if !p.isValid() || !areValid(p.takenBack, p.penalties, p.payouts, p.cover, p.uncollected) || p.cheapest < 0 {
			ck.failf("period %d has a negative amount", p.number)
		}
	}
}

// bookOf returns a copy of a supplier's book with its latest earnings. It returns nil before RevisionClaims,
// and if the supplier has never had a claim.
func (l *Ledger) bookOf(id SupplierID) *claimBook {
	stored, ok := l.claimBooks.get(uint32(id))
	recent := l.suppliers.get(int(id)).recent
	if !ok && recent.earned.isEmpty() {
		return nil
	}
	b := stored.with(nil)
	b.supplier = id
	switch {
	case recent.earned.isEmpty():
	case ok && b.latest().number == recent.number:
		recent.earned = recent.earned.plus(b.latest().earned)
		b.latest().periodEarnings = recent
	default:
		b.periods = append(b.periods, claimPeriod{periodEarnings: recent})
	}
	b.requests = l.openRequests(b)
	return b
}

func (b *claimBook) latest() *claimPeriod { return &b.periods[len(b.periods)-1] }

// dropPeriod fixes the price of the payouts that are smallest for their age, so that tiny payouts can't push a
// large one out. It merges their period with the next. current is the book with its pending changes.
// The price follows from the earlier periods of basis. It returns the number of the period that is gone.
func (b *claimBook) dropPeriod(current, basis *claimBook) uint32 {
	weight := func(p *claimPeriod) NUSD {
		return plus(p.payouts.Dollars, worth(int64(p.payouts.Amount), p.highest)) / NUSD(max(1, b.latest().number-p.number))
	}
	// If the oldest period has a fine in escrow, drop another if possible. In the next period, the fine would take later earnings.
	keepsOldest := current.periods[0].deductions != b.periods[0].deductions
	var least int
	var taken DollarClaim
	var sold NJ
	f := claimFold{next: claimPool{released: b.released}}
	priced := f
	for i := range len(b.periods) - 1 {
		p, before, earlier := &current.periods[i], f, priced
		f.add(p, false)
		priced.add(&basis.periods[i], false)
		isSettled := p.deductions == b.periods[i].deductions && p.cover.isEmpty() && p.uncollected.isEmpty()
		paysForItself := before.next.payouts.isEmpty() && f.next.payouts.isEmpty() && f.next.released == before.next.released
		isBetter := least == 0 && keepsOldest || weight(p) < weight(&current.periods[least])
		if isSettled && paysForItself && isBetter {
			least = i
			paid := earlier
			paid.add(&b.periods[i], false) // without open sales, which move to the next period
			taken = paid.last.earned.minus(paid.last.deducted).minus(paid.claim())
			sold = paid.sold - earlier.sold
		}
	}
	dropped := b.periods[least].number
	if least == 0 {
		b.dropOldest()
		return dropped
	}
	next := &b.periods[least+1]
	next.earned = next.earned.plus(b.periods[least].earned)
	next.add(b.periods[least].deductions)
	next.takenBack = next.takenBack.plus(taken)
	b.sold -= sold
	b.periods = slices.Delete(b.periods, least, least+1)
	return dropped
}

// dropOldest fixes the prices of the oldest period, and adds what it leaves to the next period.
func (b *claimBook) dropOldest() {
	f := claimFold{next: claimPool{released: b.released}}
	unusedCover := b.periods[0].cover.minus(f.add(&b.periods[0], false)) // of a fine in escrow, which moves on too
	b.periods = b.periods[1:]
	b.sold -= f.sold
	b.fromStake = max(0, b.fromStake-f.covered)
	b.released = f.next.released
	oldest := &b.periods[0]
	oldest.earned = oldest.earned.plus(f.next.earned)
	oldest.takenBack = oldest.takenBack.plus(f.next.deducted)
	oldest.payouts = oldest.payouts.plus(f.next.payouts)
	oldest.cover = oldest.cover.plus(unusedCover)
}

// periodsOf returns the periods in which a lease has earned. Of a forgotten lease, only its number tells.
// Without a lease, it returns the latest period.
func (l *Ledger) periodsOf(b *claimBook, id LeaseID) periodSpan {
	if le, ok := l.leaseRow(id); ok && le.Periods.end != 0 {
		return le.Periods
	}
	for i := range b.periods {
		if id != 0 && b.periods[i].newestLease >= id {
			return onlyPeriod(b.periods[i].number)
		}
	}
	return onlyPeriod(b.latest().number)
}

// period returns one of the book's periods. The next period stands in for one that was dropped.
func (b *claimBook) period(number uint32) *claimPeriod { return &b.periods[b.index(number)] }

func (b *claimBook) index(number uint32) int {
	return sort.Search(len(b.periods)-1, func(i int) bool { return b.periods[i].number >= number })
}

func (b *claimBook) apply(c claimChange) {
	shares := c.shares.scaledTo(c.takenBack)
	for _, s := range shares {
		b.period(s.period).add(deductions{takenBack: s.DollarClaim, cheapest: c.cheapest})
	}
	c.takenBack = c.takenBack.minus(shares.sum())
	last := b.period(max(c.periods.end, 1) - 1)
	last.add(c.deductions)
	last.payouts = last.payouts.plus(c.payout)
}

// remove takes back the deductions of a change that was applied.
func (b *claimBook) remove(c claimChange) {
	only := b.with(nil)
	for i := range only.periods {
		only.periods[i].deductions = deductions{}
	}
	only.apply(c)
	for i, taken := range only.periods {
		p := &b.periods[i]
		p.takenBack = p.takenBack.minus(taken.takenBack)
		p.penalties = p.penalties.minus(taken.penalties)
		p.uncollected = p.uncollected.minus(taken.uncollected)
	}
}

// upTo returns the book that ends with a span's last period. The two books share their periods.
func (b *claimBook) upTo(s periodSpan) *claimBook {
	return &claimBook{periods: b.periods[:b.index(s.end-1)+1], released: b.released}
}

// with returns a copy of the book that has some more changes.
func (b claimBook) with(changes []claimChange) *claimBook {
	b.periods = slices.Clone(b.periods)
	for _, c := range changes {
		b.apply(c)
	}
	return &b
}

// fold computes the claim, and lowers or raises each period's cover to what it needs.
func (b *claimBook) fold() *claimFold {
	f := &claimFold{next: claimPool{released: b.released}}
	for i := range b.periods {
		b.periods[i].cover = f.add(&b.periods[i], i == len(b.periods)-1)
	}
	return f
}

// adoptClaims starts the books at RevisionClaims. A supplier's claim becomes its first period, whose earnings may
// have had any exchange rate. Earlier sales keep their price, even if they are open, and fines in escrow keep their value.
func (l *Ledger) adoptClaims() {
	for id, le := range l.leases.all() {
		if le.Unconverted > 0 {
			l.leases.edit(int(id)).HeldLater = true
		}
		if le.PayIn == USD && le.Paid > 0 {
			row := l.leases.edit(int(id))
			row.Periods = onlyPeriod(0)
			row.HeldLater = true
			l.addToParts(LeaseID(id), row, earningsKind{periods: row.Periods}, row.Paid, row.whole().charged)
			l.takeFromParts(LeaseID(id), row.Paid-l.earningsOf(LeaseID(id)))
		}
	}
	for i := range l.earningsHolds {
		l.earningsHolds[i].Periods = onlyPeriod(0)
	}
	var remembered rateRange
	for _, rate := range l.rates {
		if !rate.Doubtful {
			remembered.include(rate.NUSDPerJoule)
		}
	}
	for id := SupplierID(1); id <= l.SupplierCount(); id++ {
		s := l.suppliers.edit(int(id))
		if s.claim.isEmpty() && l.requestedOf(s.usd) == 0 {
			continue
		}
		s.recent = periodEarnings{rateRange: remembered, earned: s.claim, newestLease: l.LeaseCount()}
		s.recent.include(s.claim.rate())
		for _, w := range l.openWithdrawalsOf(s.usd) {
			sale, _ := l.sales.get(uint32(w.ID))
			s.recent.include(DollarClaim{Amount: sale.Amount, Dollars: NUSD(w.Amount)}.rate())
		}
		b := &claimBook{supplier: id, periods: []claimPeriod{{periodEarnings: s.recent}}}
		claim := s.claim
		for _, f := range l.finesInEscrow(id) {
			taken := claim.minus(claim.less(f.Plan.Taken(), l.reportedLease(f)))
			claim = claim.minus(taken)
			rest := DollarClaim{Amount: f.Plan.Taken() - taken.Amount}
			rest.Dollars = l.penaltyDollars(rest.Amount, 0, f.Issued)
			l.fines.edit(int(f.ID)).FromClaim = fineValue{earnings: taken, penalty: rest, periods: onlyPeriod(0)}
		}
		l.saveBook(b)
	}
}
