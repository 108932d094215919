package ledger

import "math"

// From RevisionClaims on, a claim is a pure function of its supplier's periods (rule M20). A period has only sums,
// so the order of the events that add to them can't matter. This file has that function.
// dollarperiods.go keeps the periods, and dollarreprice.go moves the JOULE.

// claimRounding is how far a claim's USD may be off because each correction and fine rounds up.
const claimRounding NUSD = 100

// claimPool is what a period's payouts take from.
type claimPool struct {
	rateRange
	earned   DollarClaim
	deducted DollarClaim
	released NJ          // JOULE that has left the claim because fines took its USD
	payouts  DollarClaim // as they were paid: JOULE, and the USD of sales
}

// poolOutcome is what payouts make of a pool.
type poolOutcome struct {
	left     DollarClaim
	released NJ
	sold     NJ          // what the sales take
	lacking  DollarClaim // empty if the pool has enough
}

// pay takes the payouts at the pool's average exchange rate.
//
// A fine can leave much JOULE and hardly any USD, or the reverse. At that average, a tiny payout would take
// everything. So the exchange rate stays within the range in which the supplier has earned.
func (p claimPool) pay() poolOutcome {
	net := p.earned.minus(p.deducted)
	excess := max(0, net.Amount-p.mostJouleFor(net.Dollars))
	net.Amount -= excess
	released := p.released + excess
	fromReleased := min(released, p.payouts.Amount)

	taken := DollarClaim{Amount: p.payouts.Amount - fromReleased}
	taken.Dollars = min(net.Dollars, scaleUp(net.Dollars, taken.Amount, max(1, net.Amount)))
	if most := worth(int64(taken.Amount), p.highest); taken.Dollars-claimRounding > most {
		taken.Dollars = most
	}
	sold := min(net.jouleOf(p.payouts.Dollars), net.minus(taken).Amount)
	taken = taken.plus(DollarClaim{Amount: sold, Dollars: p.payouts.Dollars})
	lacking := taken.minus(net).plus(p.deducted.minus(p.earned))
	return poolOutcome{left: net.minus(taken), released: released - fromReleased, sold: sold, lacking: lacking}
}

func (p claimPool) hasEnough() bool { return p.pay().lacking.isEmpty() }

// isOverdrawn reports whether the pool lacks more than a rounding error.
func (p claimPool) isOverdrawn() bool {
	lacking := p.pay().lacking
	return lacking.Amount > 0 || lacking.Dollars > claimRounding
}

func (p claimPool) withCover(cover DollarClaim) claimPool {
	p.earned = p.earned.plus(cover.minus(p.deducted))
	p.deducted = p.deducted.minus(cover)
	return p
}

func (p claimPool) without(deduction DollarClaim) claimPool {
	p.deducted = p.deducted.plus(deduction)
	return p
}

// spare returns as much of a deduction as the payouts leave.
func (p claimPool) spare(most DollarClaim) DollarClaim {
	dollars := largest(most.Dollars, func(n NUSD) bool { return p.without(DollarClaim{Dollars: n}).hasEnough() })
	amount := largest(most.Amount, func(n NJ) bool { return p.without(DollarClaim{Amount: n, Dollars: dollars}).hasEnough() })
	return DollarClaim{Amount: amount, Dollars: dollars}
}

func (p claimPool) withPayouts(payouts DollarClaim) claimPool {
	p.payouts = payouts
	return p
}

// leastCover returns the smallest cover with which an overdrawn pool has enough.
func (p claimPool) leastCover(coverOf func(NJ) DollarClaim) DollarClaim {
	tooLittle := largest(math.MaxInt64-1, func(amount NJ) bool { return !p.withCover(coverOf(amount)).hasEnough() })
	return coverOf(tooLittle + 1)
}

// affordablePayouts returns the share of the payouts for which the pool has enough.
func (p claimPool) affordablePayouts() DollarClaim {
	const whole int64 = math.MaxInt64
	share := largest(whole, func(n int64) bool { return p.withPayouts(p.payouts.times(n, whole)).hasEnough() })
	return p.payouts.times(share, whole)
}

// claimFold is a claim after some periods.
type claimFold struct {
	next      claimPool  // what the next period begins with
	last      claimPool  // the latest period before its payouts
	causes    deductions // those that still bear on the pool
	sold      NJ         // what all sales take, and collected
	collected NJ         // what fines didn't find when they were issued, and the treasury takes as it does sold JOULE
	covered   NJ         // what the supplier's other JOULE has to pay
}

func (f *claimFold) claim() DollarClaim { return f.next.earned.minus(f.next.deducted) }

func (f *claimFold) joule() NJ { return f.claim().Amount + f.next.released }

// soldWith returns what all sales take if the supplier sells so many USD more.
func (f *claimFold) soldWith(dollars NUSD) NJ {
	more := f.last.withPayouts(f.last.payouts.plus(DollarClaim{Dollars: dollars}))
	return f.sold - f.last.pay().sold + more.pay().sold
}

// add folds one more period, and returns the cover that it needs. Payouts that the period can't afford move
// to the next period. The latest period has none, so the supplier's other JOULE covers what it lacks.
// An earlier period's stored cover is only an upper bound, because its price may include fines that were in escrow.
func (f *claimFold) add(period *claimPeriod, isLatest bool) (cover DollarClaim) {
	pool := f.next
	pool.rateRange = period.rateRange
	pool.earned = pool.earned.plus(period.earned)
	pool.deducted = pool.deducted.plus(period.takenBack).plus(period.penalties)
	pool.payouts = pool.payouts.plus(period.payouts)
	f.causes.add(period.deductions)

	switch {
	case !pool.isOverdrawn():
	case isLatest:
		cover = f.causes.coverFor(pool)
	case !period.cover.isEmpty():
		cover = f.causes.coverFor(pool).atMost(period.cover)
	}
	pool = pool.withCover(cover)
	collected := pool.spare(period.uncollected)
	pool = pool.without(collected)
	f.collected += collected.Amount
	f.sold += collected.Amount
	f.covered += cover.Amount
	f.last = pool
	f.next = pool

	hasOwnEnd := period.paysEarlier || !period.payouts.isEmpty() || !period.cover.isEmpty() || !period.uncollected.isEmpty()
	if !isLatest && !hasOwnEnd { // only a cancelled payout divides it from the next period
		return cover
	}
	paid := pool.payouts
	if pool.isOverdrawn() {
		paid = pool.affordablePayouts()
	}
	if paid.isEmpty() && cover.isEmpty() {
		return cover
	}
	outcome := pool.withPayouts(paid).pay()
	f.sold += outcome.sold
	f.next = claimPool{
		earned:   outcome.left,
		deducted: outcome.lacking,
		released: max(0, outcome.released-cover.Amount),
		payouts:  pool.payouts.minus(paid),
	}
	if !pool.isOverdrawn() {
		f.causes.keepShare(outcome.left.Amount, pool.earned.minus(pool.deducted).Amount)
	}
	return cover
}

// deductions is what corrections and fines take from a claim.
type deductions struct {
	takenBack   DollarClaim // leases' earnings
	penalties   DollarClaim
	uncollected DollarClaim // of fines that found no JOULE; taken as far as the period's payouts leave any
	cheapest    NUSD        // the lowest exchange rate among them; 0: there are none
}

func newDeductions(takenBack, penalty DollarClaim) deductions {
	return deductions{takenBack: takenBack, penalties: penalty, cheapest: lowerRate(takenBack.rate(), penalty.rate())}
}

func (d *deductions) add(more deductions) {
	d.takenBack = d.takenBack.plus(more.takenBack)
	d.penalties = d.penalties.plus(more.penalties)
	d.uncollected = d.uncollected.plus(more.uncollected)
	d.cheapest = lowerRate(d.cheapest, more.cheapest)
}

func (d *deductions) keepShare(part, whole NJ) {
	if part == 0 {
		*d = deductions{}
		return
	}
	d.takenBack = d.takenBack.times(int64(part), int64(whole))
	d.penalties = d.penalties.times(int64(part), int64(whole))
}

// coverFor returns the part of the deductions that an overdrawn pool can't pay. Penalties come first.
func (d *deductions) coverFor(pool claimPool) DollarClaim {
	price := d.takenBack
	if price.rate() == 0 {
		price = d.penalties
	}
	if price.rate() == 0 {
		price = DollarClaim{Amount: nano, Dollars: pool.lowest}
	}
	cover := pool.leastCover(func(amount NJ) DollarClaim {
		penalties := d.penalties.part(amount)
		return penalties.plus(price.times(int64(amount-penalties.Amount), int64(price.Amount)))
	})
	// At an average, a cheap fine would give the claim USD back that an expensive fine has taken.
	aboveCheapest := max(0, cover.Dollars-worth(int64(cover.Amount), d.cheapest))
	cover.Dollars -= min(aboveCheapest, pool.withCover(cover).pay().left.Dollars)
	return cover
}

// rateRange has the exchange rates, per JOULE, at which a supplier has ever earned a claim.
type rateRange struct{ lowest, highest NUSD }

func (r *rateRange) include(rate NUSD) {
	r.lowest = lowerRate(r.lowest, rate)
	r.highest = max(r.highest, rate)
}

// mostJouleFor returns the JOULE at the lowest exchange rate, and a tenth more, so that a small fine leaves no remainder.
func (r *rateRange) mostJouleFor(dollars NUSD) NJ {
	most := jouleFor(dollars, 0, max(1, r.lowest))
	return NJ(addSat(most, most/10))
}

// lowerRate returns the lower of two exchange rates, where 0 stands for none.
func lowerRate(a, b NUSD) NUSD {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
