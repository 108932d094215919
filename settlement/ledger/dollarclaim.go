package ledger

import "fmt"

// A supplier can sell the JOULE that it has earned back to the treasury, for the USD that bought
// them (rule M19). This file keeps those claims. dollarsale.go has the sale.

// DollarClaim is what a supplier can sell: its earnings, and what customers paid for them, both less the fee.
type DollarClaim struct {
	Amount  NJ
	Dollars NUSD
}

// Fields implements Lister.
func (c *DollarClaim) Fields(f *Fields) {
	Num(f, "claim_amount", &c.Amount)
	Num(f, "claim_dollars", &c.Dollars)
}

// part returns the claim of so much of its JOULE, rounded down.
func (c DollarClaim) part(amount NJ) DollarClaim {
	switch {
	case amount <= 0:
		return DollarClaim{}
	case amount >= c.Amount:
		return c
	}
	return DollarClaim{Amount: amount, Dollars: scale(c.Dollars, amount, c.Amount)}
}

// less returns what is left after a fine or a correction has taken JOULE, before RevisionClaims. What it takes of
// a lease's earnings counts at that lease's exchange rate. le may be nil.
func (c DollarClaim) less(taken NJ, le *LeaseRow) DollarClaim {
	if taken <= 0 {
		return c
	}
	if le != nil && le.PayIn == USD {
		earned := min(taken, le.Paid, c.Amount)
		c.Amount -= earned
		c.Dollars -= min(c.Dollars, leaseEarnings{LeaseRow: le}.dollarsFor(earned))
		taken -= earned
	}
	return c.part(c.Amount - taken)
}

// dollarsFor returns what the customer paid for some of a lease's JOULE, rounded up.
func (le leaseEarnings) dollarsFor(amount NJ) NUSD {
	if amount <= 0 || le.PayIn != USD {
		return 0
	}
	if len(le.parts.list) == 0 {
		return scaleUp(le.Charged-le.Unconverted, amount, le.Paid+le.Fee)
	}
	return le.lessFee(le.sumOf(amount).charged)
}

func (le *LeaseRow) lessFee(charged NUSD) NUSD {
	return scaleUp(charged, le.Paid, max(1, le.Paid+le.Fee))
}

// claimFor returns what a part of a lease has added to its supplier's claim.
func (le leaseEarnings) claimFor(p leasePart) DollarClaim {
	addedNothing := le.Paid == 0 || len(le.parts.list) > 0 && le.Periods.end == 0
	if le.PayIn != USD || addedNothing || p.unclaimed.Amount >= p.paid {
		return DollarClaim{}
	}
	claimed := p.claimed()
	claimed.Dollars = le.lessFee(claimed.Dollars)
	return claimed
}

// SetDollarPayouts says whether earnings give their supplier a claim from now on. Existing claims stay.
type SetDollarPayouts struct{ On bool }

// Kind implements Command.
func (*SetDollarPayouts) Kind() CommandKind { return KindSetDollarPayouts }

// Fields implements Command.
func (c *SetDollarPayouts) Fields(f *Fields) { f.Bool("on", &c.On) }

// DollarPayoutsSet records the setting.
type DollarPayoutsSet struct{ On bool }

// Kind implements Fact.
func (*DollarPayoutsSet) Kind() EntryKind { return EntryDollarPayouts }

// Fields implements Fact.
func (s *DollarPayoutsSet) Fields(f *Fields) { f.Bool("on", &s.On) }

func (l *Ledger) setDollarPayouts(c *SetDollarPayouts) Result {
	if res := l.checkFollows(RevisionDollars); res.Code != CodeOK {
		return res
	}
	l.dollarPayouts = c.On
	l.note(&DollarPayoutsSet{On: c.On})
	return Result{}
}

// DollarPayouts reports whether new earnings can be paid out in USD.
func (l *Ledger) DollarPayouts() bool { return l.dollarPayouts }

// DollarClaim returns a supplier's claim.
func (l *Ledger) DollarClaim(id SupplierID) DollarClaim {
	s, _ := rowOf(&l.suppliers, id)
	return s.claim
}

// ClaimedDollars returns the sum of all claims, which the treasury must keep.
func (l *Ledger) ClaimedDollars() NUSD { return l.claimedDollars }

func (l *Ledger) setClaim(id SupplierID, claim DollarClaim) {
	s := l.suppliers.edit(int(id))
	l.claimedDollars += claim.Dollars - s.claim.Dollars
	s.claim = claim
}

// addToClaim adds a conversion to the claim of its lease's supplier, and returns the USD that it has added.
// Money that was only lent to the customer adds nothing.
func (l *Ledger) addToClaim(le *LeaseRow, c conversion) NUSD {
	fee := feeOf(NJ(c.before+c.dollars), le.FeePPM) - feeOf(NJ(c.before), le.FeePPM) // as in pay, so that it doesn't drift
	dollars := c.dollars - NUSD(fee)
	if !l.addsClaim(le, c) {
		return 0
	}
	s := l.suppliers.edit(int(l.supplierOf(le.supplier)))
	s.claim.Amount += c.paid
	s.claim.Dollars += dollars
	if l.follows(RevisionClaims) {
		s.recent.earned = s.recent.earned.plus(DollarClaim{Amount: c.paid, Dollars: dollars})
		s.recent.newestLease = max(s.recent.newestLease, c.lease)
		s.recent.include(l.rate().NUSDPerJoule)
		le.Periods.include(onlyPeriod(s.recent.number))
	}
	l.claimedDollars += dollars
	return dollars
}

func (l *Ledger) addsClaim(le *LeaseRow, c conversion) bool {
	return l.dollarPayouts && !l.mayBeLentMoney(le.Customer, c.late)
}

// mayBeLentMoney reports whether a customer's charge may have spent credit. For a late conversion, its balance no longer shows that.
func (l *Ledger) mayBeLentMoney(id CustomerID, late bool) bool {
	if late && l.customers.get(int(id)).credit != 0 {
		return true
	}
	return l.lent > 0 && l.unspent(id) < NUSD(l.debt(id))
}

// trimClaim follows a payout from an account. A supplier's payout in JOULE takes what its balance has beyond the
// claim first. Its stake doesn't count, or it could withdraw its earnings and still sell them.
// request is nil for a payout that was only recorded.
func (l *Ledger) trimClaim(payer AccountID, paid int64, request *Withdrawal) {
	a := l.accounts.get(int(payer))
	if a.kind != accountSupplier || a.currency != JOULE {
		return
	}
	id := SupplierID(a.party)
	b, claim := l.bookOf(id), l.DollarClaim(id)
	if b == nil && claim.Amount == 0 {
		return
	}
	left := NJ(l.balance(payer) + l.requestedOf(payer))
	if b != nil {
		change := l.joulePayout(b, NJ(paid), left)
		if request != nil {
			change.periods = request.Periods
		}
		b.apply(change)
		l.saveBook(b)
	} else {
		l.setClaim(id, claim.part(max(left, claim.Amount-NJ(paid))))
	}
}

// bookOfBalance is bookOf for a supplier's JOULE account. It returns nil for any other account.
func (l *Ledger) bookOfBalance(id AccountID) *claimBook {
	a := l.accounts.get(int(id))
	if a.kind != accountSupplier || a.currency != JOULE {
		return nil
	}
	return l.bookOf(SupplierID(a.party))
}

// ownedBy returns a supplier's JOULE in its balance and stake, in open withdrawals, and in fines that aren't final.
func (l *Ledger) ownedBy(id SupplierID) NJ {
	owned := l.beyondHolds(id, 0) + NJ(l.requestedOf(l.suppliers.get(int(id)).joule))
	for _, f := range l.finesInEscrow(id) {
		owned += f.Plan.Taken()
	}
	return owned
}

func (l *Ledger) finesInEscrow(id SupplierID) []*Fine {
	var open []*Fine
	for _, fine := range l.finesOf[id] {
		if f := l.fines.get(int(fine)); f.State == FineInEscrow || f.State == FineAppealed {
			open = append(open, f)
		}
	}
	return open
}

// checkCover refuses to leave the treasury with less USD than suppliers can claim.
func checkCover(left int64, claimed NUSD) Result {
	if left >= int64(claimed) {
		return Result{}
	}
	return refuse(CodeInsufficient, "the treasury would have %s left, but must keep %s for suppliers' payouts in USD", money(left, USD), money(int64(claimed), USD))
}

// checkTreasuryPayout is checkCover for a withdrawal from any account.
func (l *Ledger) checkTreasuryPayout(from AccountID, amount int64) Result {
	if from != treasuryUSD {
		return Result{}
	}
	return checkCover(l.balance(treasuryUSD)-amount, l.claimedDollars)
}

func (l *Ledger) verifyClaims() error {
	var sum NUSD
	for i, s := range l.suppliers.all() {
		if s.claim.Amount > 0 && s.claim.Amount > l.ownedBy(SupplierID(i)) || l.balanceOr0(s.usd) != 0 {
			return fmt.Errorf("verify supplier %d: it claims %+v, owns %d nJ, and has %d nUSD", i, s.claim, l.ownedBy(SupplierID(i)), l.balanceOr0(s.usd))
		}
		sum = plus(sum, s.claim.Dollars)
	}
	if sum != l.claimedDollars || int64(sum) > l.balance(treasuryUSD) {
		return fmt.Errorf("verify claims: %d nUSD, counted were %d, and the treasury has %d", sum, l.claimedDollars, l.balance(treasuryUSD))
	}
	return nil
}
