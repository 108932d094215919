package ledger

// A sale takes JOULE at the average exchange rate of a claim. A correction or a fine changes that average, so
// it first reprices the earlier sales, as if they had come after it (rule M20). Repricing moves JOULE between the
// claim and those sales, and never changes any USD.

// claimRounding is how far a claim's USD may be off because each correction and fine rounds up.
const claimRounding NUSD = 100

// deduction is what a correction or a fine is about to take from a claim.
type deduction struct {
	DollarClaim
	supplier SupplierID
	since    Time // earlier sales can't have had any of it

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
// claim as it is, so they leave the sales alone that came before its latest earnings.
func (l *Ledger) fineDeduction(p *FinePlan, now Time) *deduction {
	d := &deduction{supplier: p.Supplier, since: l.suppliers.get(int(p.Supplier)).lastClaimed}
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
	return pastSale{DollarClaim: w.Sold, withdrawal: w.ID, paid: true}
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

// repricing is the JOULE that a supplier's sales give back. The amounts are negative if the sales take more.
type repricing struct {
	supplier SupplierID
	parts    []Sale
	total    NJ
	treasury NJ // the part of total that paid sales have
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

// planRepricing says how a deduction reprices earlier sales, and changes nothing.
func (l *Ledger) planRepricing(now Time, d *deduction) repricing {
	plan := repricing{supplier: d.supplier}
	sales, sold := l.salesSince(d.supplier, d.since)
	if !l.follows(RevisionClaims) || len(sales) == 0 {
		return plan
	}
	returned := min(l.oversold(now, d, sold), sold.Amount)
	if returned < 0 {
		returned = max(returned, -l.mostToSell(d, sold))
	}
	for _, sale := range sales {
		var part NJ
		if returned > 0 {
			part = scale(returned, sale.Amount, sold.Amount)
		} else {
			part = -scale(-returned, sale.Dollars, sold.Dollars)
		}
		l.addToPlan(&plan, sale, part)
		returned -= part
		sold = sold.minus(sale.DollarClaim)
	}
	return plan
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

// mostToSell limits the further JOULE that sales may take. A fine can leave a claim much JOULE and hardly any USD.
// At that average, a sale of one cent would take it all, so no sale is repriced below the lowest exchange rate.
func (l *Ledger) mostToSell(d *deduction, sold DollarClaim) NJ {
	var atLowestRate NJ
	for _, rate := range l.rates {
		atLowestRate = max(atLowestRate, NJ(jouleFor(sold.Dollars, 0, rate.NUSDPerJoule)))
	}
	spare := NJ(l.balance(l.suppliers.get(int(d.supplier)).joule)) - d.Amount
	return max(0, min(spare, atLowestRate-sold.Amount))
}

// oversold returns how much less JOULE earlier sales would have taken after a deduction. It is negative if
// they would have taken more.
func (l *Ledger) oversold(now Time, d *deduction, sold DollarClaim) NJ {
	taken := d.minus(d.cardHeld)
	if taken.Dollars <= claimRounding {
		return 0
	}
	var holds DollarClaim
	for _, h := range l.EarningsHolds(now, d.supplier) {
		holds = holds.plus(l.claimedPartOf(h))
	}
	whole := l.claimAfterFines(d.supplier).minus(d.cardHeld)
	free := whole.minus(holds.minus(d.cardHeld).minus(d.otherHeld))

	var returned NJ
	if taken.Dollars < free.Dollars {
		returned = oversoldIfDollarsRemain(free, sold, taken)
	} else {
		returned = oversoldIfNoneRemain(free, whole.minus(free), taken)
	}
	isRoundingError := max(returned, -returned) <= taken.jouleOf(claimRounding)
	if isRoundingError && taken.Amount <= whole.Amount {
		return 0
	}
	return returned
}

// oversoldIfDollarsRemain is oversold for a deduction that leaves some unheld USD. Those USD get the average
// exchange rate of all that the deduction leaves, sold or not.
//
// That average can include earnings that came after the sales. So the result is kept between 0, which is right
// if nothing of the deduction was sold, and what is right if all of it was.
func oversoldIfDollarsRemain(free, sold, taken DollarClaim) NJ {
	remaining := free.Dollars - taken.Dollars
	lacking := taken.Amount - free.Amount
	atAverage := lacking + free.plus(sold).minus(taken).jouleOf(remaining)
	ifAllSold := lacking + free.jouleOf(remaining)
	return max(min(0, ifAllSold), min(atAverage, max(0, ifAllSold)))
}

// oversoldIfNoneRemain is oversold for a deduction that takes all unheld USD, and then held USD. The claim gives up
// the JOULE of those USD. If it has too few USD, the supplier was overpaid, and its other JOULE must cover the rest.
func oversoldIfNoneRemain(free, held, taken DollarClaim) NJ {
	available := free.Dollars + held.Dollars
	if available == 0 {
		return 0
	}
	covered := taken.Amount
	if available < taken.Dollars-claimRounding {
		covered = taken.jouleOf(available)
	}
	return covered - free.Amount - held.jouleOf(taken.Dollars-free.Dollars)
}

// reprice carries out a plan.
func (l *Ledger) reprice(plan repricing) {
	for _, part := range plan.parts {
		sale, isOpen := l.sales.get(uint32(part.Withdrawal))
		if !isOpen {
			l.withdrawals.edit(int(part.Withdrawal)).Sold.Amount -= part.Amount
			continue
		}
		sale.Amount -= part.Amount
		l.sales.put(sale)
		l.returnSold(plan.supplier, l.withdrawingAccount(JOULE), part.Amount, ref("withdrawal", part.Withdrawal))
	}
	l.returnSold(plan.supplier, treasuryJoule, plan.treasury, "repriced")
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
