package ledger

import (
	"cmp"
	"slices"
)

// A customer's money is at risk while a card payment is in its waiting period, and after a payment
// was taken back. The customer spends its other money first. What it has spent of the money at risk
// is held at the suppliers who earned it (rule M18).
//
// Time and deposits end holds without a write to the table: holdsFrom leaves those holds out. They
// must be dropped before the risk grows again, or they would return in place of newer ones.

// risk is an amount of a customer's money that is at risk for one reason, until one time.
type risk struct {
	reason HoldReason
	until  Time
	amount NUSD
}

// risks are in the order in which the customer spends them: its debt, then its card payments by their ends.
type risks []risk

// risksOf returns a customer's money at risk, spent or not, and whether the customer has an open dispute.
func (l *Ledger) risksOf(now Time, id CustomerID) (all risks, disputed bool) {
	if debt := l.debt(id); debt > 0 {
		all = append(all, risk{HoldChargeback, UntilLifted, NUSD(debt)})
	}
	firstPayment := len(all)
	for _, r := range l.restrictionsOf(now, id) {
		disputed = disputed || r.Amount == 0
		if left := l.stillWaiting(r); left > 0 {
			all = append(all, risk{HoldCardPayment, r.Until, left})
		}
	}
	slices.SortStableFunc(all[firstPayment:], func(a, b risk) int { return cmp.Compare(a.until, b.until) })
	return all, disputed
}

// spent returns the risks that a customer's funds don't cover.
func (rs risks) spent(funds NUSD) risks {
	for len(rs) > 0 && rs[len(rs)-1].amount <= funds {
		funds -= rs[len(rs)-1].amount
		rs = rs[:len(rs)-1]
	}
	rs = slices.Clone(rs)
	if len(rs) > 0 && funds > 0 {
		rs[len(rs)-1].amount -= funds
	}
	return rs
}

func (rs risks) total() (sum NUSD) {
	for _, r := range rs {
		sum = plus(sum, r.amount)
	}
	return sum
}

// take moves as much of a hold as the risk has room for into holds, under the risk's reason and end.
func (r *risk) take(h *EarningsHold, holds *earningsHolds) {
	part := h.cut(r.amount)
	part.Reason, part.Until = r.reason, r.until
	r.amount -= part.Charged
	holds.add(part)
}

// takeForLongest moves a hold to the debt, and then to the latest payments. An earlier payment has room only
// because of a correction, which must not shorten another payment's hold.
func (rs risks) takeForLongest(h *EarningsHold, holds *earningsHolds) {
	if len(rs) > 0 && rs[0].reason == HoldChargeback {
		rs[0].take(h, holds)
	}
	for i := range slices.Backward(rs) {
		rs[i].take(h, holds)
	}
}

// unspent returns a customer's USD, including what is set aside for leases. It is negative while
// the customer uses its credit line.
func (l *Ledger) unspent(id CustomerID) NUSD {
	c := l.customers.get(int(id))
	return NUSD(l.balance(c.account(USD)) + l.balance(c.hold(USD)) - l.creditLine(id))
}

func (l *Ledger) spentAtRisk(id CustomerID) NUSD {
	all, _ := l.risksOf(l.now, id)
	return all.spent(l.unspent(id)).total()
}

// holdsFrom returns the holds on earnings from a customer that are in force at a time.
func (l *Ledger) holdsFrom(now Time, id CustomerID) earningsHolds {
	stored := l.earningsHolds.of(id)
	if len(stored) == 0 {
		return nil
	}
	all, disputed := l.risksOf(now, id)
	return stored.fitTo(all.spent(l.unspent(id)), now, disputed)
}

// fitTo returns what is left of a customer's holds if only these risks are spent, and uses the risks up.
// A hold stays with its own risk as far as that goes. The rest moves to risks that have room, as from
// a card payment to the debt after its chargeback. What is then left ends, unless a dispute is open.
func (s earningsHolds) fitTo(spent risks, now Time, disputed bool) earningsHolds {
	var kept earningsHolds
	var rest []EarningsHold
	for _, h := range s {
		if h.Reason == HoldWrittenOff { // it depends on no risk, and lasts until an operator ends it
			kept.add(h)
			continue
		}
		for i := range spent {
			if spent[i].reason == h.Reason && spent[i].until == h.Until {
				spent[i].take(&h, &kept)
			}
		}
		if h.Charged > 0 && (h.Until > now || disputed) {
			rest = append(rest, h)
		}
	}
	for _, h := range rest {
		if h.Origin != 0 {
			spent.takeForLongest(&h, &kept)
		}
		for i := range spent {
			spent[i].take(&h, &kept)
		}
		if disputed {
			h.Reason, h.Until = HoldDispute, UntilLifted
			kept.add(h)
		}
	}
	return kept
}

// charged returns how much of the customer's spent risks the holds stand for.
func (s earningsHolds) charged() (sum NUSD) {
	for _, h := range s {
		if h.Reason == HoldCardPayment || h.Reason == HoldChargeback {
			sum = plus(sum, h.Charged)
		}
	}
	return sum
}

func (l *Ledger) dropEndedHolds(id CustomerID) { l.earningsHolds.replace(id, l.holdsFrom(l.now, id)) }

// holdCharge must follow a charge at once, while the ledger can tell which money it has spent. The supplier
// may be paid much later, and fillHolds then adds the JOULE.
func (l *Ledger) holdCharge(id LeaseID, le *LeaseRow, charged NUSD) {
	if l.follows(RevisionDollars) {
		l.holdEarnings(id, le, EarningsHold{Charged: charged, Unconverted: charged})
	}
}

// holdUnconverted calls holdCharge for the charges from before RevisionDollars that wait for their conversion.
func (l *Ledger) holdUnconverted() {
	for id, ok := l.pending.next(1); ok; id, ok = l.pending.next(id + 1) {
		if le := l.leases.get(int(id)); le.Unconverted > 0 {
			l.holdCharge(LeaseID(id), le, le.Unconverted)
		}
	}
}

// fillHolds adds what a lease's supplier was just paid to the holds that wait for a conversion, and to the lease's
// parts for those holds. It returns the rest.
func (l *Ledger) fillHolds(id LeaseID, le *LeaseRow, earned EarningsHold, kind earningsKind) EarningsHold {
	var unheld EarningsHold
	if l.follows(RevisionClaims) {
		if le.HeldUnconverted == 0 {
			return earned
		}
		held := earned.cut(le.HeldUnconverted)
		le.HeldUnconverted -= held.Charged
		unheld, earned = earned, held
	}
	supplier, holds := l.supplierOf(le.supplier), l.earningsHolds.of(le.Customer)
	for {
		h := holds.nextToFill(supplier, le.Recent.origin)
		if h == nil {
			break
		}
		part := earned.cut(h.Unconverted)
		h.Unconverted -= part.Charged
		h.addEarnings(part)
		kind.origin, kind.periods = h.Origin, earned.Periods
		if h.Origin != 0 {
			kind.periods = periodSpan{h.Periods.first, max(h.Periods.first+1, earned.Periods.end)}
		} else if l.follows(RevisionClaims) {
			le.HeldLater = true
		}
		l.addToParts(id, le, kind, part.Amount, part.Charged)
		if earned.Charged == 0 {
			break
		}
	}
	return EarningsHold{Charged: unheld.Charged + earned.Charged, Amount: unheld.Amount + earned.Amount}
}

// nextToFill returns a supplier's hold that waits for a conversion, or nil. It prefers a lease's own payment, and then
// the later payments in their order.
func (s earningsHolds) nextToFill(supplier SupplierID, own Time) (next *EarningsHold) {
	distance := func(h *EarningsHold) Time {
		if h.Origin < own {
			return UntilLifted
		}
		return h.Origin - own
	}
	for i := range s {
		h := &s[i]
		if h.Supplier == supplier && h.Unconverted > 0 && (next == nil || distance(h) <= distance(next)) {
			next = h
		}
	}
	return next
}

// holdEarnings holds the earnings from the customer's latest charge, as far as that spent money at risk.
func (l *Ledger) holdEarnings(lease LeaseID, le *LeaseRow, earned EarningsHold) {
	if !l.follows(RevisionHolds) || l.lent == 0 && len(l.restrictions) == 0 {
		return
	}
	id := le.Customer
	all, disputed := l.risksOf(l.now, id)
	if len(all) == 0 {
		return
	}
	stored := l.earningsHolds.of(id)
	owesOnlyCredit := l.customers.get(int(id)).credit != 0 && len(stored) == 0 && all[len(all)-1].reason == HoldChargeback
	if owesOnlyCredit {
		return
	}
	fundsAfter := l.unspent(id)
	fundsBefore := earned.Charged + fundsAfter // both are parts of the USD that exists, so this fits
	fundsBefore = max(fundsBefore, 0)          // a credit line that was used isn't money at risk
	before, after := all.spent(fundsBefore), all.spent(fundsAfter)
	atRisk := after.total() - before.total()
	if atRisk <= 0 {
		return
	}
	hasEndedHolds := stored.charged() > before.total()
	if hasEndedHolds {
		l.earningsHolds.replace(id, stored.fitTo(before, l.now, disputed))
	}
	last := after[len(after)-1]
	earned.Customer, earned.Supplier = id, l.supplierOf(le.supplier)
	earned.Reason, earned.Until = last.reason, last.until
	if l.follows(RevisionClaims) {
		earned.Origin = last.until
		earned.Periods = onlyPeriod(l.firstPeriodOf(le, earned.Origin))
		if le.HeldUnconverted == 0 && le.Recent.origin != earned.Origin { // for nextToFill
			l.beginKind(lease, le, earningsKind{periods: earned.Periods, origin: earned.Origin})
		}
		le.HeldUnconverted += min(atRisk, earned.Unconverted)
	}
	l.earningsHolds.add(earned.cut(atRisk))
}

// beforeReversal is what holdAfterReversal needs to know of a customer before a deposit is taken back.
type beforeReversal struct {
	customer    CustomerID
	holds       earningsHolds
	spent, debt NUSD
}

func (l *Ledger) noteBeforeReversal(from AccountID) beforeReversal {
	id := CustomerID(l.accounts.get(int(from)).party)
	return beforeReversal{customer: id, holds: l.holdsFrom(l.now, id), spent: l.spentAtRisk(id), debt: NUSD(l.debt(id))}
}

// holdAfterReversal holds what suppliers have earned from the deposit in an entry, which was just
// taken back. If the deposit had no waiting period, or that has ended, nothing of it is held yet.
func (l *Ledger) holdAfterReversal(before beforeReversal, deposit uint64) {
	if !l.follows(RevisionHolds) {
		return
	}
	id := before.customer
	l.earningsHolds.replace(id, before.holds)
	l.dropEndedHolds(id)
	spent := l.spentAtRisk(id)
	lost := max(spent-before.spent, NUSD(l.debt(id))-before.debt)
	unheld := spent - l.earningsHolds.of(id).charged()
	lacking := min(lost, unheld)
	if lacking <= 0 {
		return
	}
	deposited, _ := l.dated(deposit) // 0 if that is too long ago to know
	// What was at risk before lacks its hold only if an operator has released it, not if a correction has recovered it.
	released := unheld
	for _, lease := range l.leasesOpenSince(id, 0) {
		released -= min(released, l.recovered(lease))
	}
	lacking = min(lacking, max(spent-before.spent, released))
	l.holdLatestEarnings(id, lacking, unheld-lacking, deposited)
	l.dropEndedHolds(id)
}

// holdLatestEarnings holds the earnings from so much more of a customer's latest charges. It finds
// them in the leases that were open since a time, and that aren't forgotten.
func (l *Ledger) holdLatestEarnings(id CustomerID, lacking, lostEarlier NUSD, since Time) {
	leases := l.leasesOpenSince(id, since)
	if l.follows(RevisionDollars) {
		lacking = l.holdUpTo(lacking, lostEarlier, id, leases, func(h EarningsHold) EarningsHold {
			return EarningsHold{Charged: h.Unconverted, Unconverted: h.Unconverted}
		})
	}
	l.holdUpTo(lacking, lostEarlier, id, leases, func(h EarningsHold) EarningsHold {
		return EarningsHold{Charged: h.Charged - h.Unconverted, Amount: h.Amount, Dollars: h.Dollars, Periods: h.Periods, Shares: h.Shares, Origin: h.Origin}
	})
}

// holdUpTo holds one part of a customer's leases, as far as that isn't held already, and returns what is
// still lacking. part picks what is converted, or what isn't.
// What corrections have recovered first pays for lostEarlier, so that two chargebacks don't both count it.
func (l *Ledger) holdUpTo(lacking, lostEarlier NUSD, id CustomerID, leases []LeaseID, part func(EarningsHold) EarningsHold) NUSD {
	alreadyHeld := map[uint64]earningsHolds{} // by holder, with one row for each origin; never ranged over
	for _, h := range l.earningsHolds.of(id) {
		sums := alreadyHeld[h.holder()]
		sums.add(EarningsHold{Charged: part(h).Charged, Origin: part(h).Origin})
		alreadyHeld[h.holder()] = sums
	}
	kept := l.jouleWithinReach(id)
	for _, lease := range leases {
		recovered := part(EarningsHold{Charged: l.recovered(lease)}).Charged
		counted := min(recovered, lostEarlier)
		lostEarlier -= counted
		lacking -= min(lacking, recovered-counted)
		if lacking == 0 {
			break
		}
		if le := l.leases.get(int(lease)); le.Unconverted > 0 && l.follows(RevisionClaims) {
			l.leases.edit(int(lease)).HeldUnconverted = le.Unconverted
		}
		fined := l.finedOf(lease)
		var gone NJ // the part of the remedy that no hold can keep
		if report, _ := l.ReportOf(lease); fined > 0 {
			gone = min(fined, max(0, report.Plan.Remedy-kept))
			kept = max(0, kept-report.Plan.Remedy)
		}
		for _, whole := range l.earnedInParts(lease, fined-gone) {
			earned := part(whole)
			earned.Customer, earned.Supplier = id, l.supplierOf(l.leases.get(int(lease)).supplier)
			earned.Reason, earned.Until = HoldChargeback, UntilLifted
			earned.Fined = whole.Fined
			payment := l.leaseEarnings(lease).partWith(earned.Origin)
			for i, h := range alreadyHeld[earned.holder()] {
				if payment.sharesPaymentWith(&h) {
					alreadyHeld[earned.holder()][i].Charged -= earned.cut(h.Charged).Charged
				}
			}
			held := earned.cut(lacking)
			l.earningsHolds.add(held)
			lacking -= held.Charged
			if held.Charged > 0 && l.follows(RevisionClaims) {
				l.leases.edit(int(lease)).HeldLater = true
			}
		}
	}
	return lacking
}

// earnedBy returns the amounts of a hold on all of a lease's earnings.
func (l *Ledger) earnedBy(id LeaseID) EarningsHold {
	le := l.leaseEarnings(id)
	earned := EarningsHold{Charged: le.Charged, Unconverted: le.Unconverted, Amount: l.earningsOf(id), Periods: le.Periods}
	if l.follows(RevisionDollars) {
		earned.Dollars = le.dollarsFor(earned.Amount)
		earned.Shares = le.sumOf(earned.Amount).shares.scaledTo(earned.earnings()).forHold()
	}
	earned.Charged -= l.correctedCharge(id)
	return earned
}

// earnedInParts is earnedBy for what waits for its conversion, and for each of the lease's parts.
// fined is how much of the earnings to hold from the customer's remedy instead of the supplier.
func (l *Ledger) earnedInParts(id LeaseID, fined NJ) []EarningsHold {
	if !l.follows(RevisionClaims) {
		return []EarningsHold{l.earnedBy(id)}
	}
	le := l.leaseEarnings(id)
	earned := []EarningsHold{{Charged: le.Unconverted, Unconverted: le.Unconverted}}
	for _, p := range le.partsOf(l.earningsOf(id)) {
		kept := EarningsHold{Charged: p.charged, Amount: p.paid, Dollars: le.claimFor(p).Dollars, Periods: p.periods, Origin: p.origin}
		kept.Shares = p.shares.scaledTo(kept.earnings()).forHold()
		taken := kept.cut(p.upTo(fined).charged)
		taken.Fined = true
		fined -= min(fined, p.paid)
		earned = append(earned, taken, kept)
	}
	return earned
}

// finedOf returns how much of a lease's earnings the final fine of its report has taken. It returns 0 for a fine from
// before RevisionClaims, and if the lease has earned more since, because holds can't tell those earnings apart.
func (l *Ledger) finedOf(id LeaseID) NJ {
	f, _ := l.ReportOf(id)
	if f.State != FineFinal || f.FromClaim.leasePaid != l.leases.get(int(id)).Paid {
		return 0
	}
	return min(f.Plan.Taken(), l.earningsOf(id))
}

// remediesOf returns what the final fines of a customer's reports have paid it.
func (l *Ledger) remediesOf(id CustomerID) NJ {
	var paid int64
	for _, fine := range l.reportsOf[id] {
		if f := l.fines.get(int(fine)); f.State == FineFinal {
			paid = addSat(paid, int64(f.Plan.Remedy))
		}
	}
	return NJ(paid)
}

// jouleWithinReach returns a customer's JOULE in its balance, and in withdrawals that nobody has begun to pay.
func (l *Ledger) jouleWithinReach(id CustomerID) NJ {
	account := l.customers.get(int(id)).account(JOULE)
	kept := l.balance(account)
	for _, w := range l.openWithdrawalsOf(account) {
		if _, isClaimed := l.claimed.get(uint32(w.ID)); !isClaimed {
			kept += w.Amount
		}
	}
	return NJ(kept)
}

// holdRemedy follows a report's final fine. The holds on the lease's earnings pass to the customer, as the money does.
func (l *Ledger) holdRemedy(id LeaseID) {
	le := l.leaseEarnings(id)
	for _, part := range le.partsOf(l.finedOf(id)) {
		before := l.holdsFrom(l.now, le.Customer)
		ended := l.takeFromHolds(le, l.heldPartOf(id, le, part))
		released := before.amount() - l.earningsHolds.of(le.Customer).amount()
		rounding := released / 1000
		if released-rounding > ended.amount() { // those are another lease's earnings, which the supplier still has
			l.earningsHolds.replace(le.Customer, before)
			continue
		}
		for _, h := range ended {
			h.Fined = true
			l.earningsHolds.add(h)
		}
	}
}

// correctedCharge returns the part of a lease's charge whose earnings corrections have taken back.
func (l *Ledger) correctedCharge(id LeaseID) NUSD {
	if !l.follows(RevisionClaims) || l.corrected[id].fromSupplier <= 0 {
		return 0
	}
	le := l.leaseEarnings(id)
	return max(0, le.whole().charged-le.sumOf(l.earningsOf(id)).charged)
}

// recovered returns the part of correctedCharge that wasn't refunded. A later chargeback holds nothing for it.
func (l *Ledger) recovered(id LeaseID) NUSD {
	refunded := max(0, NUSD(l.corrected[id].toCustomer))
	return max(0, l.correctedCharge(id)-refunded)
}

// leasesOpenSince returns a customer's leases in USD that were open at or after a time: the open
// ones, then those that closed last.
func (l *Ledger) leasesOpenSince(id CustomerID, since Time) []LeaseID {
	end := func(lease LeaseID) Time {
		if l.leases.get(int(lease)).Reason == CloseNone {
			return UntilLifted
		}
		return l.leaseTerms.get(int(lease)).closed
	}
	var leases []LeaseID
	for i, le := range l.leases.all() {
		if le.Customer == id && le.PayIn == USD && end(LeaseID(i)) >= since {
			leases = append(leases, LeaseID(i))
		}
	}
	slices.SortFunc(leases, func(a, b LeaseID) int { return cmp.Or(cmp.Compare(end(b), end(a)), cmp.Compare(b, a)) })
	return leases
}

// keepHoldsOfDebt must precede a write-off, which would otherwise release the earnings from the lost payment.
func (l *Ledger) keepHoldsOfDebt(id CustomerID, amount NUSD) {
	writtenOff := risk{HoldWrittenOff, UntilLifted, amount}
	var holds earningsHolds
	for _, h := range l.holdsFrom(l.now, id) {
		if h.Reason == HoldChargeback {
			writtenOff.take(&h, &holds)
		}
		holds.add(h)
	}
	l.earningsHolds.replace(id, holds)
}

// heldPartOf returns how much of the earnings that a correction takes can be among the held ones. Card payments and
// debts hold a customer's latest charges, so the correction of an earlier lease must not release those.
func (l *Ledger) heldPartOf(id LeaseID, le leaseEarnings, taken leasePart) leasePart {
	if taken.origin == 0 && !le.HeldLater {
		return leasePart{}
	}
	var latest, other NUSD
	for _, h := range l.holdsFrom(l.now, le.Customer) {
		if !h.binds(l.supplierOf(le.supplier)) || !taken.sharesPaymentWith(&h) {
			continue
		}
		if h.Reason == HoldCardPayment || h.Reason == HoldChargeback {
			latest = plus(latest, h.Charged-h.Unconverted)
		} else {
			other = plus(other, h.Charged-h.Unconverted)
		}
	}
	if latest == 0 {
		return taken
	}
	held := plus(other, max(0, latest-l.chargedAfter(id, le, taken)))
	if held < taken.charged {
		return taken.upTo(scaleUp(taken.paid, held, taken.charged))
	}
	return taken
}

// chargedAfter returns the converted charges, less corrections and fines, of the same parties' leases that opened after a lease
// had closed. It counts only the payment that a part came from.
func (l *Ledger) chargedAfter(id LeaseID, le leaseEarnings, taken leasePart) (sum NUSD) {
	var closed Time // of a forgotten lease, only the number tells
	if !l.Forgotten(id) {
		if le.Reason == CloseNone {
			return 0
		}
		closed = l.leaseTerms.get(int(id)).closed
	}
	for i, next := range l.leases.all() {
		sameParties := next.Customer == le.Customer && next.supplier == le.supplier
		if !sameParties || LeaseID(i) <= id || next.Opened < closed {
			continue
		}
		for _, h := range l.earnedInParts(LeaseID(i), l.finedOf(LeaseID(i))) {
			if !h.Fined && taken.sharesPaymentWith(&h) {
				sum = plus(sum, h.Charged-h.Unconverted)
			}
		}
	}
	return sum
}

// reduceHolds must precede a correction that takes an amount back from a lease's supplier. That
// amount is no longer held. Holds without an end go first.
func (l *Ledger) reduceHolds(id LeaseID, le leaseEarnings, taken NJ) {
	if l.follows(RevisionClaims) && le.sumOf(taken).charged > 0 {
		for _, part := range le.partsOf(taken) {
			l.takeFromHolds(le, l.heldPartOf(id, le, part))
		}
		return
	}
	supplier := l.hosts.get(int(le.Host)).supplier
	var holds earningsHolds
	for _, h := range slices.Backward(l.holdsFrom(l.now, le.Customer)) {
		if h.binds(supplier) && taken > 0 && h.Amount > 0 {
			left := max(0, h.Amount-taken)
			taken -= h.Amount - left
			h.Charged = h.Unconverted + scale(h.Charged-h.Unconverted, left, h.Amount)
			h.Dollars = scale(h.Dollars, left, h.Amount)
			h.Amount = left
		}
		holds.add(h)
	}
	l.earningsHolds.replace(le.Customer, holds)
}

// takeFromHolds is reduceHolds at the exchange rate of a lease's part. A hold mixes leases, so its own rate may differ.
// The holds that remain share the JOULE and USD that remain. It returns what is no longer held.
func (l *Ledger) takeFromHolds(le leaseEarnings, taken leasePart) (ended earningsHolds) {
	if taken.charged == 0 {
		return nil
	}
	supplier, charged := l.supplierOf(le.supplier), taken.charged
	holds := l.holdsFrom(l.now, le.Customer)
	isOfPayment := func(h EarningsHold) bool { return h.binds(supplier) && taken.sharesPaymentWith(&h) }
	var ofItsPeriod NUSD
	for _, h := range holds {
		if isOfPayment(h) && h.Periods.first == taken.periods.first {
			ofItsPeriod += h.Charged - h.Unconverted
		}
	}
	mayHaveLease := func(h EarningsHold) bool {
		return isOfPayment(h) && (h.Periods.first == taken.periods.first || ofItsPeriod < taken.charged-claimRounding)
	}
	left := EarningsHold{Amount: -taken.paid, Dollars: -le.claimFor(taken).Dollars}
	var shares periodShares
	for i, h := range slices.Backward(holds) {
		if !mayHaveLease(h) {
			continue
		}
		released := min(charged, h.Charged-h.Unconverted)
		ended.add(EarningsHold{Customer: h.Customer, Supplier: supplier, Reason: h.Reason, Until: h.Until,
			Charged: released, Amount: scaleUp(taken.paid, released, taken.charged)})
		charged -= released
		holds[i].Charged -= released
		left.Charged += holds[i].Charged - h.Unconverted
		left.Amount += h.Amount
		left.Dollars += h.Dollars
		shares = shares.plus(h.byPeriod())
	}
	left.Amount, left.Dollars = max(0, left.Amount), max(0, left.Dollars)
	left.Shares = shares.minus(taken.shares.scaledTo(le.claimFor(taken))).scaledTo(left.earnings()).forHold()
	if left.Charged == 0 {
		left = EarningsHold{}
	}
	var kept earningsHolds
	for _, h := range holds {
		if mayHaveLease(h) {
			part := left.cut(h.Charged - h.Unconverted)
			h.Amount, h.Dollars, h.Shares = part.Amount, part.Dollars, part.Shares
		}
		kept.add(h)
	}
	l.earningsHolds.replace(le.Customer, kept)
	return ended
}

// releaseEarnings ends the holds that a command's reference names, if it does: see EarningsRefPrefix.
func (l *Ledger) releaseEarnings(id CustomerID, c *RestrictPayouts) bool {
	name, ok := c.releasedSupplier()
	if !ok {
		return false
	}
	supplier, _ := supplierNamed(l, name)
	count := len(l.earningsHolds)
	l.earningsHolds = slices.DeleteFunc(l.earningsHolds, func(h EarningsHold) bool { return h.Customer == id && h.Supplier == supplier })
	return len(l.earningsHolds) < count
}
