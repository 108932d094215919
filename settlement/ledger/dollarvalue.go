package ledger

import (
	"slices"
	"sort"
)

// This file decides how much of a claim each event takes (rule M20). A fine or a correction takes an
// amount of USD that doesn't depend on the claim, and a payout leaves alone what they may still take.
// So their order doesn't change a supplier's USD. dollarreprice.go corrects the payouts that came first.

func (c DollarClaim) minus(taken DollarClaim) DollarClaim {
	return DollarClaim{Amount: max(0, c.Amount-taken.Amount), Dollars: max(0, c.Dollars-taken.Dollars)}
}

func (c DollarClaim) plus(more DollarClaim) DollarClaim {
	return DollarClaim{Amount: NJ(addSat(int64(c.Amount), int64(more.Amount))), Dollars: plus(c.Dollars, more.Dollars)}
}

// jouleOf returns the JOULE of so many of a claim's USD, rounded down.
func (c DollarClaim) jouleOf(dollars NUSD) NJ {
	switch {
	case dollars <= 0:
		return 0
	case dollars >= c.Dollars:
		return c.Amount
	}
	return scale(c.Amount, dollars, c.Dollars)
}

// upTo is like part, but returns the whole of a claim that has no JOULE.
func (c DollarClaim) upTo(amount NJ) DollarClaim {
	if amount >= c.Amount {
		return c
	}
	return c.part(amount)
}

// penaltyDollars returns the value of a fine's JOULE: at its lease's exchange rate, or at the rate of the
// given time if there is no lease that has converted USD.
func (l *Ledger) penaltyDollars(amount NJ, lease LeaseID, at Time) NUSD {
	if le, ok := l.leaseRow(lease); ok && le.PayIn == USD && le.Paid > 0 {
		return le.dollarsFor(amount)
	}
	end := sort.Search(len(l.rates), func(i int) bool { return l.rates[i].Set > at })
	for _, rate := range slices.Backward(l.rates[:end]) {
		if !rate.Doubtful {
			return scaleUp(rate.NUSDPerJoule, amount, nano)
		}
	}
	return l.inUSD(int64(amount), JOULE) // that rate is forgotten
}

// claimedBy returns what a fine takes from a claim. It takes claimed JOULE first, or a supplier could pay it with JOULE
// that it has bought cheaply. Its USD are those of its whole amount, less the part paid with JOULE outside the claim,
// and less what repriced payouts give back.
func (l *Ledger) claimedBy(p *FinePlan, claim DollarClaim, issued Time, repriced NUSD) DollarClaim {
	paidOtherwise := max(0, p.Taken()-claim.Amount)
	dollars := l.penaltyDollars(p.Amount-paidOtherwise, p.Lease, issued) - repriced
	return DollarClaim{Amount: p.Taken() - paidOtherwise, Dollars: max(0, min(dollars, claim.Dollars))}
}

// afterFine returns what a fine leaves of a claim.
func (l *Ledger) afterFine(claim DollarClaim, f *Fine) DollarClaim {
	if !l.follows(RevisionClaims) {
		return claim.less(f.Plan.Taken(), l.reportedLease(f))
	}
	return claim.minus(f.FromClaim)
}

// claimAfterFines returns a supplier's claim as it will be if its fines in escrow become final.
func (l *Ledger) claimAfterFines(id SupplierID) DollarClaim {
	claim := l.DollarClaim(id)
	for _, f := range l.finesInEscrow(id) {
		claim = l.afterFine(claim, f)
	}
	return claim
}

// claimAfterCorrection returns the claim of a lease's supplier as it will be once some of the lease's JOULE is taken back.
// That includes its repricing. Earnings that added no claim leave as a payout does.
func (l *Ledger) claimAfterCorrection(le *LeaseRow, taken NJ, repriced *repricing) DollarClaim {
	id := l.supplierOf(le.supplier)
	claim := l.DollarClaim(id)
	if !l.follows(RevisionClaims) || taken <= 0 {
		return claim.less(taken, le)
	}
	claimed := le.claimFor(taken)
	unclaimed := taken - claimed.Amount
	claim = l.claimAfterPayout(id, unclaimed, NJ(l.balance(le.supplier)+l.requestedOf(le.supplier))-unclaimed)
	claim.Amount += repriced.total
	claim.Dollars += repriced.dollars
	return claim.minus(claimed)
}

// claimAfterPayout returns a supplier's claim after a payout in JOULE that has left it so much JOULE.
func (l *Ledger) claimAfterPayout(id SupplierID, paid, left NJ) DollarClaim {
	claim := l.DollarClaim(id)
	if !l.follows(RevisionClaims) {
		return claim.part(max(left, claim.Amount-paid))
	}
	afterFines := l.claimAfterFines(id)
	claimed := min(paid, afterFines.Amount-left)
	free, ifCleared := l.unheldClaim(l.now, id)
	first := free.part(min(claimed, free.Amount))
	first.Dollars = max(first.Dollars, ifCleared.part(first.Amount).Dollars)
	rest := afterFines.minus(first).part(claimed - first.Amount) // held earnings that the stake covers
	return claim.minus(first).minus(rest)
}

// unheldClaim returns the part of a supplier's claim that is neither fined nor held, and what that part would be
// if reports were rejected and fines voided. Either may happen, so payouts use the exchange rate of whichever
// gives the supplier less.
func (l *Ledger) unheldClaim(now Time, id SupplierID) (free, ifCleared DollarClaim) {
	free = l.claimAfterFines(id)
	ifCleared = l.DollarClaim(id)
	for _, h := range l.EarningsHolds(now, id) {
		held := l.claimedPartOf(h)
		free = free.minus(held)
		if h.Reason != HoldReport {
			ifCleared = ifCleared.minus(held)
		}
	}
	return free, ifCleared
}

// claimedPartOf leaves out a hold's earnings from the time when payouts in USD were off.
func (l *Ledger) claimedPartOf(h EarningsHold) DollarClaim {
	converted := h.Charged - h.Unconverted
	ifAllClaimed := converted - NUSD(feeOf(NJ(converted), l.policy.FeePPM))
	rounding := ifAllClaimed / 1000
	if h.Reason == HoldReport || h.Dollars >= ifAllClaimed-rounding {
		return DollarClaim{Amount: h.Amount, Dollars: h.Dollars}
	}
	return DollarClaim{Amount: scale(h.Amount, h.Dollars, ifAllClaimed), Dollars: h.Dollars}
}

// sellableClaim returns the part of a supplier's claim from which a sale takes its exchange rate.
func (l *Ledger) sellableClaim(now Time, id SupplierID) DollarClaim {
	if !l.follows(RevisionClaims) {
		return l.DollarClaim(id)
	}
	free, ifCleared := l.unheldClaim(now, id)
	free.Dollars = min(free.Dollars, ifCleared.upTo(free.Amount).Dollars)
	return free
}

// soldJoule returns the JOULE that a sale takes. Only a payout that is recorded afterwards can exceed the sellable part.
func (l *Ledger) soldJoule(id SupplierID, dollars NUSD) NJ {
	first := l.sellableClaim(l.now, id)
	if dollars <= first.Dollars {
		return min(scaleUp(first.Amount, dollars, first.Dollars), l.mostJouleFor(id, dollars))
	}
	rest := l.DollarClaim(id).minus(first)
	return first.Amount + scaleUp(rest.Amount, dollars-first.Dollars, rest.Dollars)
}

// mostJouleFor limits what a sale takes. A fine can leave a claim much JOULE and hardly any USD. At that average,
// a sale of one cent would take it all. The limit is the JOULE at the supplier's lowest exchange rate, and a
// tenth more, so that a small fine leaves no remainder.
func (l *Ledger) mostJouleFor(id SupplierID, dollars NUSD) NJ {
	lowest := l.suppliers.get(int(id)).history.LowestRate
	if lowest == 0 {
		return JouleSupplyMax
	}
	most := jouleFor(dollars, 0, lowest)
	return NJ(addSat(most, most/10))
}

// saleValue is the inverse of soldJoule.
func (l *Ledger) saleValue(id SupplierID, amount NJ) NUSD {
	if !l.follows(RevisionClaims) {
		return l.DollarClaim(id).part(amount).Dollars
	}
	first := l.sellableClaim(l.now, id)
	rest := l.DollarClaim(id).minus(first)
	return first.upTo(amount).Dollars + rest.upTo(amount-first.Amount).Dollars
}
