package ledger

import (
	"cmp"
	"math"
	"slices"
)

// A correction, a fine, a void or a cancelled sale changes the inputs of a claim's fold, and so the price of earlier
// payouts (rule M20). What was paid out stays as it is: a sale takes less or more JOULE for its USD, and a payout
// in JOULE takes less or more USD from the claim. JOULE that can't move yet stays due, and the next sale counts it.

func saleChange(w *Withdrawal) claimChange {
	return claimChange{periods: w.Periods, payout: DollarClaim{Dollars: NUSD(w.Amount)}}
}

// salesInBook returns a supplier's open sales, except those from before RevisionClaims.
func (l *Ledger) salesInBook(id SupplierID) []*Withdrawal {
	open := l.openWithdrawalsOf(l.suppliers.get(int(id)).usd)
	return slices.DeleteFunc(open, func(w *Withdrawal) bool { return w.Periods.end == 0 })
}

func (l *Ledger) openSales(id SupplierID) (changes []claimChange) {
	for _, w := range l.salesInBook(id) {
		changes = append(changes, saleChange(w))
	}
	return changes
}

// openRequests returns what open withdrawals in JOULE would take from the claim, each in the period of its request.
// The earliest get the supplier's other JOULE. The book must agree with the supplier's balance.
func (l *Ledger) openRequests(b *claimBook) (changes []claimChange) {
	account := l.suppliers.get(int(b.supplier)).joule
	open := l.openWithdrawalsOf(account)
	if len(open) == 0 {
		return nil
	}
	claimed := l.joulePayout(b, NJ(l.requestedOf(account)), NJ(l.balance(account))).payout.Amount
	for _, w := range slices.Backward(open) {
		part := min(claimed, NJ(w.Amount))
		claimed -= part
		changes = append(changes, claimChange{periods: w.Periods, payout: DollarClaim{Amount: part}})
	}
	return changes
}

// withPending returns a copy of a book that has the open payouts, the fines in escrow, and some more changes.
func (l *Ledger) withPending(b *claimBook, more ...claimChange) *claimBook {
	return l.withSalesAndFines(b, slices.Concat(b.requests, more)...)
}

// withSalesAndFines is withPending without the open withdrawals in JOULE.
func (l *Ledger) withSalesAndFines(b *claimBook, more ...claimChange) *claimBook {
	changes := l.openSales(b.supplier)
	for _, f := range l.finesInEscrow(b.supplier) {
		changes = append(changes, f.FromClaim.change(f.Plan.Taken()))
	}
	return b.with(append(changes, more...))
}

// withSales returns a copy of a book that has the open sales.
func (l *Ledger) withSales(b *claimBook) *claimBook { return b.with(l.openSales(b.supplier)) }

// dueBack returns the JOULE that sales owe their supplier after some more changes. It is negative if they must take more.
func (l *Ledger) dueBack(b *claimBook, more ...claimChange) NJ {
	if b == nil {
		return 0
	}
	return b.sold - l.withPending(b, more...).fold().sold
}

// claimOf returns the claim for which the treasury must keep USD. It leaves out fines in escrow and open withdrawals
// in JOULE, which may still be undone.
func (l *Ledger) claimOf(b *claimBook) DollarClaim {
	claim := l.withSales(b).fold().claim()
	return claim.minus(DollarClaim{Amount: max(0, l.dueBack(b))})
}

// saveBook stores a book and its claim. It must follow the event's transfers, and precede any new earnings.
func (l *Ledger) saveBook(b *claimBook) {
	b.requests = l.openRequests(b)
	if len(b.periods) > claimPeriodsMax {
		basis := b // what is open may still be undone
		if !l.follows(RevisionUndo) {
			basis = l.withPending(b)
		}
		sold := b.sold
		dropped := b.dropPeriod(l.withPending(b), basis)
		l.forgetSold(b.supplier, dropped, sold-b.sold)
	}
	current := l.withPending(b)
	payouts := current.fold().last.payouts
	b.latest().paysEarlier = payouts != current.latest().payouts
	// Voiding a cheap fine can raise a cover: an expensive fine then finds more claimed JOULE, and takes more USD.
	ifVoided := l.withSales(b)
	ifVoided.fold()
	for i := range b.periods {
		b.periods[i].cover = current.periods[i].cover.atLeast(ifVoided.periods[i].cover)
	}
	s := l.suppliers.edit(int(b.supplier))
	if b.fromStake > 0 { // forget what the supplier has withdrawn or staked again
		f := b.with(nil).fold()
		balance := NJ(l.balance(s.joule)+l.requestedOf(s.joule)) + l.finedEarnings(b.supplier)
		b.fromStake = min(b.fromStake, max(0, f.covered+b.otherJoule(f, balance)))
	}
	stored := *b
	stored.requests = nil
	l.claimBooks.put(stored)

	s.recent.earned = DollarClaim{}
	p := current.latest()
	s.recent.number = p.number
	if !payouts.isEmpty() || !b.latest().cover.isEmpty() || !p.uncollected.isEmpty() {
		s.recent.number = p.number + 1 // later earnings must not change these
	}
	claim := l.claimOf(b)
	claim.Amount = min(claim.Amount, l.ownedBy(b.supplier))
	claim.Dollars = min(claim.Dollars, NUSD(l.balance(treasuryUSD))-l.claimedDollars+s.claim.Dollars)
	l.setClaim(b.supplier, claim)
}

// repricing is the JOULE that sales give back to a supplier. The amounts are negative if they take more.
type repricing struct {
	open     []Sale
	treasury NJ // for the paid sales
	total    NJ
}

// planRepricing says how much of the JOULE that is due can move, and changes nothing. Open sales come first.
func (l *Ledger) planRepricing(id SupplierID, due NJ) (plan repricing) {
	s := l.suppliers.get(int(id))
	due = max(due, -NJ(l.balance(s.joule)))
	for _, w := range slices.Backward(l.salesInBook(id)) {
		sale, _ := l.sales.get(uint32(w.ID))
		sale.Amount = min(sale.Amount, due-plan.total)
		plan.open = append(plan.open, sale)
		plan.total += sale.Amount
	}
	plan.treasury = min(due-plan.total, NJ(l.balance(treasuryJoule)))
	plan.total += plan.treasury
	return plan
}

// reprice carries out a plan.
func (l *Ledger) reprice(b *claimBook, plan repricing) {
	for _, part := range plan.open {
		sale, _ := l.sales.get(part.rowID())
		sale.Amount -= part.Amount
		l.sales.put(sale)
		l.returnSold(b, l.withdrawingAccount(JOULE), part.Amount, ref("withdrawal", part.Withdrawal))
	}
	l.returnSold(b, treasuryJoule, plan.treasury, "repriced")
}

// returnSold moves sold JOULE from an account back to a supplier's balance. A negative amount sells more.
func (l *Ledger) returnSold(b *claimBook, from AccountID, amount NJ, reference string) {
	b.sold -= amount
	balance := l.suppliers.get(int(b.supplier)).joule
	l.moveSome(Transfer{Reason: ReasonSellReturn, Ref: reference}, from, balance, amount)
	l.moveSome(Transfer{Reason: ReasonSell, Ref: reference}, balance, from, -amount)
}

// anyAmount is the limit of settleBook after a void or a cancelled payout.
const anyAmount NJ = math.MaxInt64

// settleBook moves the JOULE that is due, and saves the book. Sales return at most limit. b may be nil.
func (l *Ledger) settleBook(b *claimBook, limit NJ) {
	if b == nil {
		return
	}
	b.requests = l.openRequests(b)
	l.reprice(b, l.planRepricing(b.supplier, min(limit, l.dueBack(b))))
	l.saveBook(b)
	l.treasuryGained()
}

// planFineRepricing returns the repricing that precedes a fine.
func (l *Ledger) planFineRepricing(p *FinePlan, now Time) repricing {
	b := l.bookOf(p.Supplier)
	if b == nil {
		return repricing{}
	}
	due := l.dueBack(b, l.valueFine(b, p, now).change(p.Amount))
	return l.planRepricing(p.Supplier, min(due, p.Amount))
}

// deductFinalFine must follow the transfers out of escrow.
func (l *Ledger) deductFinalFine(f *Fine) {
	id := f.Plan.Supplier
	b := l.bookOf(id)
	if b == nil {
		l.setClaim(id, l.DollarClaim(id).less(f.Plan.Taken(), l.reportedLease(f)))
		return
	}
	b.apply(f.FromClaim.change(f.Plan.Taken()))
	b.fromStake = NJ(addSat(int64(b.fromStake), int64(f.Plan.FromStake+f.Plan.FromUnbonding)))
	l.settleBook(b, f.Plan.Taken())
}

// correctedBook returns the book of a lease's supplier once some of the lease's JOULE is taken back, or nil if no
// book changes. Earnings that added no claim leave as a payout does.
func (l *Ledger) correctedBook(id LeaseID, le leaseEarnings, taken NJ) *claimBook {
	b := l.bookOf(l.supplierOf(le.supplier))
	if b == nil || taken == 0 {
		return nil
	}
	if taken < 0 {
		b.payWithOtherJoule(l.periodsOf(b, id).first, -taken)
		return b
	}
	var changes []claimChange
	unclaimed := taken
	for _, part := range le.partsOf(le.uncorrected(taken)) {
		claimed := le.claimFor(part)
		unclaimed -= claimed.Amount
		periods := cmp.Or(part.periods, l.periodsOf(b, id))
		changes = append(changes, claimChange{shares: part.shares, periods: periods, deductions: newDeductions(claimed, DollarClaim{})})
	}
	b.apply(l.joulePayout(b, unclaimed, NJ(l.balance(le.supplier)+l.requestedOf(le.supplier))-unclaimed))
	return b.with(changes)
}

// payWithOtherJoule follows a correction in the supplier's favour. The payouts since its period would have taken that JOULE first.
func (b *claimBook) payWithOtherJoule(since uint32, amount NJ) {
	for i := range b.periods {
		if p := &b.periods[i]; p.number >= since {
			replaced := min(amount, p.payouts.Amount)
			p.payouts.Amount -= replaced
			amount -= replaced
		}
	}
}

// joulePayout returns the change for a payout that leaves the supplier so much JOULE. Its other JOULE goes first.
// JOULE counts as other only if it does so however the open sales and the fines in escrow end.
func (l *Ledger) joulePayout(b *claimBook, paid, left NJ) claimChange {
	claimedIn := func(f *claimFold, left, fromStake NJ) NJ {
		replacesStake := max(0, fromStake-f.covered)
		return min(paid, f.joule()+f.collected+replacesStake, replacesStake-b.otherJoule(f, left))
	}
	fromStake := b.fromStake
	for _, f := range l.finesInEscrow(b.supplier) {
		fromStake = NJ(addSat(int64(fromStake), int64(f.Plan.FromStake+f.Plan.FromUnbonding)))
	}
	ifFinal := claimedIn(l.withSalesAndFines(b).fold(), left, fromStake)
	ifUndone := claimedIn(b.with(nil).fold(), left+l.finedEarnings(b.supplier), b.fromStake)
	claimed := max(ifFinal, ifUndone)
	return claimChange{periods: onlyPeriod(b.latest().number), payout: DollarClaim{Amount: max(0, claimed)}}
}

// otherJoule returns how much of a balance is outside a fold. It is negative if the stake has some of the fold's JOULE.
func (b *claimBook) otherJoule(f *claimFold, balance NJ) NJ {
	return balance + b.sold - f.sold - f.joule()
}

func (l *Ledger) finedEarnings(id SupplierID) (sum NJ) {
	for _, f := range l.finesInEscrow(id) {
		sum += f.Plan.FromEarnings
	}
	return sum
}

// ifHoldsAreTaken folds a book as if the held earnings were taken back, and the open withdrawals paid.
// That limits payouts. It never sets their price, so a hold leaves no trace once it has ended.
func (l *Ledger) ifHoldsAreTaken(b *claimBook, holds []EarningsHold) *claimFold {
	var changes []claimChange
	for _, h := range holds {
		if h.Periods.end == 0 {
			h.Periods = onlyPeriod(b.latest().number)
		}
		claimed := slices.DeleteFunc(h.byPeriod(), func(s periodShare) bool { return s.Dollars == 0 })
		changes = append(changes, claimChange{shares: claimed, periods: h.Periods, deductions: newDeductions(l.claimedPartOf(h), DollarClaim{})})
	}
	return l.withPending(b, changes...).fold()
}

// jouleToKeep returns the JOULE that it would cost a supplier if its held earnings were taken back.
func (l *Ledger) jouleToKeep(now Time, id SupplierID) NJ {
	holds := l.holdsByPeriod(now, id)
	held := earningsHolds(holds).amount()
	b := l.bookOf(id)
	if b == nil {
		return held
	}
	more := l.ifHoldsAreTaken(b, holds).sold - b.sold
	return max(0, held+min(more, math.MaxInt64-held))
}

// sellableDollars returns for how many USD a supplier's balance can be sold, whatever is held.
func (l *Ledger) sellableDollars(id SupplierID) NUSD {
	s := l.suppliers.get(int(id))
	balance := NJ(l.balance(s.joule))
	b := l.bookOf(id)
	if b == nil {
		return s.claim.part(balance).Dollars
	}
	f := l.withPending(b).fold()
	return largest(min(s.claim.Dollars, f.claim().Dollars), func(dollars NUSD) bool { return f.soldWith(dollars)-b.sold <= balance })
}

// unheldDollars returns the largest sale after which the held earnings can still be taken back.
func (l *Ledger) unheldDollars(now Time, b *claimBook) NUSD {
	holds := l.holdsByPeriod(now, b.supplier)
	f := l.ifHoldsAreTaken(b, holds)
	spare := l.beyondHolds(b.supplier, earningsHolds(holds).amount())
	limit := f.claim().Dollars
	if f.covered > l.ifHoldsAreTaken(b, nil).covered { // see holdsOverdraw
		limit = min(limit-claimRounding-1, l.DollarClaim(b.supplier).Dollars-l.heldDollars(now, b.supplier))
	}
	return largest(limit, func(dollars NUSD) bool { return f.soldWith(dollars)-b.sold <= spare })
}

// holdsOverdraw reports whether a supplier's payouts, open or paid, have USD of its held earnings.
func (l *Ledger) holdsOverdraw(now Time, id SupplierID) bool {
	exceedClaim := l.heldDollars(now, id) > l.DollarClaim(id).Dollars
	b := l.bookOf(id)
	if b == nil {
		return exceedClaim
	}
	f := l.ifHoldsAreTaken(b, l.holdsByPeriod(now, id))
	return (exceedClaim || f.claim().Dollars <= claimRounding) && f.covered > l.ifHoldsAreTaken(b, nil).covered
}
