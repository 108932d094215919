package ledger

// Payouts take from a claim at its average exchange rate. A correction or a fine changes that average, so it first
// reprices the earlier payouts, as if they had come after it (rule M20). What was paid out stays as it is: a sale
// takes less or more JOULE for its USD, and a payout in JOULE takes less or more USD from the claim.
//
// This file plans a repricing and carries it out. dollaraverage.go has the arithmetic.

// deduction is what a correction or a fine is about to take from a claim.
type deduction struct {
	DollarClaim
	supplier SupplierID
	since    Time // payouts before this time aren't repriced

	cardHeld  DollarClaim // the part that a card payment's hold has always kept from being sold
	otherHeld DollarClaim // the holds of other kinds that end with the deduction
}

func (l *Ledger) correctionDeduction(id LeaseID, le *LeaseRow, taken NJ) *deduction {
	d := &deduction{DollarClaim: le.claimFor(taken), supplier: l.supplierOf(le.supplier), since: le.Opened + 1}
	var byCard, byOther NJ
	for _, h := range l.holdsFrom(l.now, le.Customer) {
		switch {
		case h.Supplier != d.supplier:
		case h.Reason == HoldCardPayment:
			byCard += h.Amount
		default:
			byOther += h.Amount
		}
	}
	held := l.heldPartOf(id, le, taken)
	byCard = min(byCard, held)
	d.cardHeld = le.claimFor(byCard)
	d.otherHeld = le.claimFor(min(byOther, held-byCard))
	if report, _ := l.ReportOf(id); report.holdsEarnings(l.now) {
		d.otherHeld = d.otherHeld.plus(d.DollarClaim)
	}
	return d
}

// fineDeduction returns what a fine takes. Only a report's fine takes a lease's earnings. Others take from the
// claim as it is, so they don't reprice the payouts from before its latest earnings.
func (l *Ledger) fineDeduction(p *FinePlan, now Time) *deduction {
	d := &deduction{supplier: p.Supplier, since: l.suppliers.get(int(p.Supplier)).history.LastEarned}
	d.Amount = p.Amount
	d.Dollars = l.penaltyDollars(p.Amount, p.Lease, now)
	if p.Reason != FineWrongResults {
		return d
	}
	d.since = l.leases.get(int(p.Lease)).Opened + 1
	if report, _ := l.ReportOf(p.Lease); report.holdsEarnings(now) {
		d.otherHeld = l.claimedPartOf(l.reportHold(now, &report))
	}
	return d
}

// pastSale is a sale that is open or paid.
type pastSale struct {
	DollarClaim
	withdrawal WithdrawalID
	paid       bool
}

// pastSale returns the sale of a withdrawal. It is empty if that has failed, or was paid before RevisionClaims.
func (l *Ledger) pastSale(w *Withdrawal) pastSale {
	if open, isOpen := l.sales.get(uint32(w.ID)); isOpen {
		return pastSale{DollarClaim: DollarClaim{Amount: open.Amount, Dollars: NUSD(w.Amount)}, withdrawal: w.ID}
	}
	return pastSale{DollarClaim: w.FromClaim, withdrawal: w.ID, paid: true}
}

// salesSince returns a supplier's sales from a time on, and their sum.
func (l *Ledger) salesSince(id SupplierID, since Time) (sales []pastSale, sum DollarClaim) {
	for _, withdrawal := range l.withdrawalsOf[l.suppliers.get(int(id)).usd] {
		w := l.withdrawals.get(int(withdrawal))
		if sale := l.pastSale(w); sale.Dollars > 0 && w.Requested >= since {
			sales = append(sales, sale)
			sum = sum.plus(sale.DollarClaim)
		}
	}
	return sales, sum
}

// joulePayoutsSince returns the payouts in JOULE that have taken from a supplier's claim from a time on, and their sum.
func (l *Ledger) joulePayoutsSince(id SupplierID, since Time) (payouts []WithdrawalID, sum DollarClaim) {
	for _, withdrawal := range l.withdrawalsOf[l.suppliers.get(int(id)).joule] {
		if w := l.withdrawals.get(int(withdrawal)); w.FromClaim.Amount > 0 && w.Ended >= since {
			payouts = append(payouts, withdrawal)
			sum = sum.plus(w.FromClaim)
		}
	}
	return payouts, sum
}

// repricing is what a supplier's payouts give back to its claim. The amounts are negative if they take more.
type repricing struct {
	supplier SupplierID
	parts    []Sale
	total    NJ
	treasury NJ // the part of total that paid sales have

	joulePayouts []WithdrawalID
	paidOut      DollarClaim // their sum
	dollars      NUSD        // what they give back
}

// addToPlan has a sale give back an amount, as far as the sale and the treasury have it.
func (l *Ledger) addToPlan(plan *repricing, sale pastSale, amount NJ) {
	amount = min(amount, sale.Amount)
	if sale.paid {
		amount = min(amount, NJ(l.balance(treasuryJoule))-plan.treasury)
		plan.treasury += amount
	}
	if amount != 0 {
		plan.total += amount
		plan.parts = append(plan.parts, Sale{Withdrawal: sale.withdrawal, Amount: amount})
	}
}

// planRepricing says how a deduction reprices earlier payouts, and changes nothing.
func (l *Ledger) planRepricing(now Time, d *deduction) repricing {
	plan := repricing{supplier: d.supplier}
	if !l.follows(RevisionClaims) {
		return plan
	}
	plan.joulePayouts, plan.paidOut = l.joulePayoutsSince(d.supplier, d.since)
	pool := l.poolOf(now, d)
	l.planSales(&plan, d, pool)
	if len(plan.joulePayouts) == 0 {
		return plan
	}
	pool.free.Amount += plan.total
	atHighestRate := worth(int64(plan.paidOut.Amount), l.suppliers.get(int(d.supplier)).history.HighestRate)
	allowed := max(0, atHighestRate-plan.paidOut.Dollars)
	plan.dollars = max(-allowed, min(pool.overpaidDollars(plan.paidOut), plan.paidOut.Dollars))
	return plan
}

// poolOf divides a supplier's claim as it matters to a deduction.
func (l *Ledger) poolOf(now Time, d *deduction) claimPool {
	var holds DollarClaim
	for _, h := range l.EarningsHolds(now, d.supplier) {
		holds = holds.plus(l.claimedPartOf(h))
	}
	whole := l.claimAfterFines(d.supplier).minus(d.cardHeld)
	free := whole.minus(holds.minus(d.cardHeld).minus(d.otherHeld))
	return claimPool{free: free, held: whole.minus(free), taken: d.minus(d.cardHeld)}
}

// planSales adds the sales to a plan. They share the repricing with the plan's payouts in JOULE.
func (l *Ledger) planSales(plan *repricing, d *deduction, pool claimPool) {
	sales, sold := l.salesSince(d.supplier, d.since)
	if len(sales) == 0 {
		return
	}
	all := sold.plus(plan.paidOut)
	returned := min(scaleSigned(pool.oversoldJoule(all), sold.Dollars, all.Dollars), sold.Amount)
	if returned < 0 {
		spare := NJ(l.balance(l.suppliers.get(int(d.supplier)).joule)) - d.Amount
		allowed := l.mostJouleFor(d.supplier, sold.Dollars) - sold.Amount
		returned = min(0, max(returned, -spare, -allowed))
	}
	for _, sale := range sales {
		var part NJ
		if returned > 0 {
			part = scale(returned, sale.Amount, sold.Amount)
		} else {
			part = scaleSigned(returned, sale.Dollars, sold.Dollars)
		}
		l.addToPlan(plan, sale, part)
		returned -= part
		sold = sold.minus(sale.DollarClaim)
	}
}

// repriceForFinalFine must precede taking a final fine from the claim. Payouts during its escrow have had the
// exchange rate that a void would have given, if that was worse.
func (l *Ledger) repriceForFinalFine(f *Fine) {
	plan := l.planRepricing(l.now, &deduction{DollarClaim: f.FromClaim, supplier: f.Plan.Supplier, since: f.Issued})
	if plan.total >= 0 && plan.dollars >= 0 {
		l.reprice(plan)
		f.FromClaim.Dollars -= plan.dollars
	}
}

// undoRepricing must follow the transfers that return a voided fine. A sale that has failed since has nothing to undo.
func (l *Ledger) undoRepricing(f *Fine) {
	plan := repricing{supplier: f.Plan.Supplier}
	available := min(f.Plan.FromEarnings, l.DollarClaim(plan.supplier).Amount)
	for _, part := range f.Repriced {
		if sale := l.pastSale(l.withdrawals.get(int(part.Withdrawal))); sale.Dollars > 0 {
			l.addToPlan(&plan, sale, -min(part.Amount, available+plan.total))
		}
	}
	l.reprice(plan)
	if plan.treasury < 0 {
		l.treasuryGained()
	}
}

// reprice carries out a plan. The caller adds the plan's USD to the claim, together with its deduction.
func (l *Ledger) reprice(plan repricing) {
	for _, part := range plan.parts {
		sale, isOpen := l.sales.get(uint32(part.Withdrawal))
		if !isOpen {
			l.withdrawals.edit(int(part.Withdrawal)).FromClaim.Amount -= part.Amount
			continue
		}
		sale.Amount -= part.Amount
		l.sales.put(sale)
		l.returnSold(plan.supplier, l.withdrawingAccount(JOULE), part.Amount, ref("withdrawal", part.Withdrawal))
	}
	l.returnSold(plan.supplier, treasuryJoule, plan.treasury, "repriced")
	if plan.dollars == 0 {
		return
	}
	rest := DollarClaim{Amount: plan.paidOut.Amount, Dollars: plan.paidOut.Dollars - plan.dollars}
	for _, id := range plan.joulePayouts {
		taken := &l.withdrawals.edit(int(id)).FromClaim
		*taken = rest.part(taken.Amount)
		rest = rest.minus(*taken)
	}
}

// returnSold moves sold JOULE from an account back to a supplier's balance and claim. A negative amount sells more.
func (l *Ledger) returnSold(id SupplierID, from AccountID, amount NJ, reference string) {
	if amount == 0 {
		return
	}
	s := l.suppliers.edit(int(id))
	s.claim.Amount += amount
	if amount > 0 {
		l.moveSome(Transfer{Reason: ReasonSellReturn, Ref: reference}, from, s.joule, amount)
	} else {
		l.moveSome(Transfer{Reason: ReasonSell, Ref: reference}, s.joule, from, -amount)
	}
}
