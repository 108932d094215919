package ledger

import (
	"cmp"
	"fmt"
	"slices"
)

// A supplier's earnings from money that can still be taken back are held (rule M18). A hold moves
// no money. It is an amount that the supplier's balance, stake and unbonding stake together must
// keep, so no move between them frees it. This file has the table of holds, and what they forbid.
// earningshold_risk.go decides what is held.

// HoldReason says why earnings are held. Replicated numbers: append only.
type HoldReason uint8

// The reasons.
const (
	HoldCardPayment HoldReason = 1 // the customer's card payment is in its waiting period
	HoldChargeback  HoldReason = 2 // the payment was taken back, and the customer owes it
	HoldDispute     HoldReason = 3 // the hold would have ended, but the customer has an open dispute
	HoldWrittenOff  HoldReason = 4 // the customer's debt was written off
	HoldReport      HoldReason = 5 // the customer has reported a lease; never stored, see reportHolds
)

// String returns the reason's name in the API.
func (r HoldReason) String() string {
	return nameOf(r, "card_payment", "chargeback", "dispute", "written_off", "report")
}

// EarningsRefPrefix and a supplier's name make the reference under which RestrictPayouts releases
// what that supplier has earned from the customer.
const EarningsRefPrefix = "earnings/"

// EarningsHold is a part of what a supplier has earned from one customer. The leases of one card
// payment share a hold, so the table doesn't grow with the number of leases (rule M17).
type EarningsHold struct {
	Customer CustomerID
	Supplier SupplierID
	Reason   HoldReason
	Until    Time // UntilLifted unless the reason is HoldCardPayment
	Charged  NUSD // what the customer paid
	Amount   NJ   // what the supplier got for that

	// Not in Fields: snapshots have these from RevisionDollars on.
	Unconverted NUSD // the part of Charged that the supplier hasn't been paid for yet
	Dollars     NUSD // the part of the supplier's DollarClaim that is held

	// Periods are those of its leases' parts, from RevisionClaims on. Parts that began in different periods have a hold each,
	// the latest first, because their corrections would reprice different payouts.
	Periods periodSpan
	Shares  holdShares // of Amount and Dollars; what they leave out was earned in the last period

	// Origin identifies the payment that these earnings came from, by the end of its waiting period. It stays when
	// the hold passes to another risk. It is 0 if the charge got no hold, or came before RevisionClaims.
	Origin Time

	// Fined says that a report's final fine has taken these earnings, from RevisionClaims on. The hold then no longer
	// binds the supplier, only the customer's remedy: see checkRemedies.
	Fined bool

	// Recovered says that a correction has taken these earnings without refunding the customer. The row holds nothing.
	// It keeps their place in the payment, so that no other hold moves there.
	Recovered bool
}

func (h *EarningsHold) binds(id SupplierID) bool { return h.Supplier == id && !h.Fined && !h.Recovered }

// rank orders the rows of one payment and period. If only a part of the payment stays at risk, the row that binds
// the supplier ends last.
func (h *EarningsHold) rank() int {
	switch {
	case h.Recovered:
		return 2
	case h.Fined:
		return 1
	}
	return 0
}

// holder tells a supplier's holds from its fined holds.
func (h *EarningsHold) holder() uint64 {
	if h.Fined {
		return 1<<32 + uint64(h.Supplier)
	}
	return uint64(h.Supplier)
}

// Fields implements Lister.
func (h *EarningsHold) Fields(f *Fields) {
	Num(f, "customer", &h.Customer)
	Num(f, "supplier", &h.Supplier)
	Num(f, "reason", &h.Reason)
	Num(f, "until", &h.Until)
	Num(f, "charged", &h.Charged)
	Num(f, "amount", &h.Amount)
}

func (h *EarningsHold) earnings() DollarClaim {
	return DollarClaim{Amount: h.Amount, Dollars: h.Dollars}
}

// byPeriod returns a new list with all of a hold's earnings.
func (h *EarningsHold) byPeriod() periodShares {
	known := h.Shares.get()
	return known.plus(h.Periods.lastShare(h.earnings().minus(known.sum())))
}

// addEarnings adds another hold's JOULE and USD. It allocates nothing if they are all from this hold's last period.
func (h *EarningsHold) addEarnings(more EarningsHold) {
	isFromEarlier := more.Periods.end != 0 && more.Periods.end < h.Periods.end && !more.earnings().isEmpty()
	if isFromEarlier || more.Periods.end > h.Periods.end || more.Shares.list != nil {
		h.Shares = h.byPeriod().plus(more.byPeriod()).forHold()
	}
	h.Amount = NJ(addSat(int64(h.Amount), int64(more.Amount)))
	h.Dollars = plus(h.Dollars, more.Dollars)
	h.Periods.end = max(h.Periods.end, more.Periods.end)
}

// cut takes up to so much of the charge out of a hold, and returns that part.
func (h *EarningsHold) cut(charged NUSD) EarningsHold {
	part := *h
	if charged < h.Charged {
		part.Charged = charged
		part.Amount = scale(h.Amount, charged, h.Charged)
		part.Unconverted = scale(h.Unconverted, charged, h.Charged)
		part.Dollars = scale(h.Dollars, charged, h.Charged)
	}
	if h.Shares.list != nil && charged < h.Charged {
		part.Shares = h.byPeriod().scaledTo(part.earnings()).forHold()
		h.Shares = h.byPeriod().minus(part.Shares.get()).forHold()
	} else {
		h.Shares = holdShares{}
	}
	h.Charged -= part.Charged
	h.Amount -= part.Amount
	h.Unconverted -= part.Unconverted
	h.Dollars -= part.Dollars
	return part
}

func compareHolds(a, b EarningsHold) int {
	return cmp.Or(cmp.Compare(a.Customer, b.Customer), cmp.Compare(a.Supplier, b.Supplier),
		cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Until, b.Until), cmp.Compare(b.Periods.first, a.Periods.first),
		cmp.Compare(b.Origin, a.Origin), cmp.Compare(a.rank(), b.rank()))
}

// earningsHolds is sorted by compareHolds.
type earningsHolds []EarningsHold

// add merges a hold with the one of the same parties, reason, end, first period and origin.
func (s *earningsHolds) add(h EarningsHold) {
	if h.Charged <= 0 {
		return
	}
	i, found := slices.BinarySearchFunc(*s, h, compareHolds)
	if !found {
		*s = slices.Insert(*s, i, h)
		return
	}
	row := &(*s)[i]
	row.Charged = plus(row.Charged, h.Charged)
	row.Unconverted = plus(row.Unconverted, h.Unconverted)
	row.addEarnings(h)
}

// merged returns holds as people see them, without their periods.
func (s earningsHolds) merged() (shown earningsHolds) {
	for _, h := range s {
		h.Periods, h.Shares = periodSpan{}, holdShares{}
		h.Origin = 0
		shown.add(h)
	}
	return shown
}

// span returns where a customer's holds are.
func (s earningsHolds) span(id CustomerID) (first, end int) {
	first, _ = slices.BinarySearchFunc(s, EarningsHold{Customer: id}, compareHolds)
	end = first
	for end < len(s) && s[end].Customer == id {
		end++
	}
	return first, end
}

func (s earningsHolds) of(id CustomerID) earningsHolds {
	first, end := s.span(id)
	return s[first:end]
}

func (s *earningsHolds) replace(id CustomerID, holds earningsHolds) {
	first, end := s.span(id)
	*s = slices.Replace(*s, first, end, holds...)
}

func (s earningsHolds) amount() NJ {
	var sum int64
	for _, h := range s {
		sum = addSat(sum, int64(h.Amount))
	}
	return NJ(sum)
}

// allHolds returns the holds that are in force at a time.
func (l *Ledger) allHolds(now Time) earningsHolds {
	var all earningsHolds
	for i, h := range l.earningsHolds {
		if i == 0 || l.earningsHolds[i-1].Customer != h.Customer {
			all = append(all, l.holdsFrom(now, h.Customer)...)
		}
	}
	return all
}

// EarningsHolds returns the holds on a supplier's earnings at a time: by customer, and then those of reports.
func (l *Ledger) EarningsHolds(now Time, id SupplierID) []EarningsHold {
	holds := l.paymentHolds(now, id).merged()
	for _, h := range l.reportHolds(max(now, l.now), id) {
		h.Shares = holdShares{}
		holds = append(holds, h)
	}
	return holds
}

// holdsByPeriod is EarningsHolds with the holds' periods.
func (l *Ledger) holdsByPeriod(now Time, id SupplierID) []EarningsHold {
	return append(l.paymentHolds(now, id), l.reportHolds(max(now, l.now), id)...)
}

func (l *Ledger) paymentHolds(now Time, id SupplierID) (holds earningsHolds) {
	var done CustomerID
	for _, stored := range l.earningsHolds {
		if stored.Supplier != id || stored.Customer == done {
			continue
		}
		done = stored.Customer
		for _, h := range l.holdsFrom(max(now, l.now), stored.Customer) {
			holdsDollars := h.Dollars > claimRounding && l.follows(RevisionClaims)
			if h.binds(id) && (h.Amount > 0 || holdsDollars) {
				holds = append(holds, h)
			}
		}
	}
	return holds
}

func (l *Ledger) heldEarnings(now Time, id SupplierID) NJ {
	return earningsHolds(l.EarningsHolds(now, id)).amount()
}

// beyondHolds returns what a supplier's balance and stake have beyond an amount that is held. It is
// negative if they have less.
func (l *Ledger) beyondHolds(id SupplierID, held NJ) NJ {
	s := l.suppliers.get(int(id))
	return NJ(l.balance(s.joule)) + l.bonded(s) + l.balanceOr0(s.unbonding) - held
}

// Payable returns how much of its balance a supplier may withdraw at a time. Requests and automatic
// payouts in JOULE go by it.
func (l *Ledger) Payable(now Time, id SupplierID) NJ {
	if !l.suppliers.has(int(id)) || l.Suspended(id) || l.PayoutsWait(now, id) != "" {
		return 0
	}
	balance := NJ(l.balance(l.suppliers.get(int(id)).joule))
	return max(0, min(balance, l.beyondHolds(id, l.jouleToKeep(now, id))))
}

// checkPayable refuses a supplier's new withdrawal of more than is payable.
func (l *Ledger) checkPayable(id SupplierID, amount int64) Result {
	payable := int64(l.Payable(l.now, id))
	if amount <= payable {
		return Result{}
	}
	if res := l.checkNotSuspended(id); res.Code != CodeOK {
		return res
	}
	if res := l.checkNoWait(l.now, l.bookOf(id)); res.Code != CodeOK {
		return res
	}
	held := l.heldEarnings(l.now, id)
	if held == 0 && l.jouleToKeep(l.now, id) > 0 {
		return refuse(CodeInsufficient, "supplier %q can withdraw %s now, amount is %s: the rest is due for sales that a fine or correction has repriced",
			l.supplierName(id), money(payable, JOULE), money(amount, JOULE))
	}
	why := "customers' payments can be or were taken back"
	if len(l.reportHolds(l.now, id)) > 0 {
		why = "customers have reported leases, or their payments can be taken back"
	}
	return refuse(CodeInsufficient, "supplier %q can withdraw %s now, amount is %s: earnings of %s are held, because %s; `joule earnings` lists them",
		l.supplierName(id), money(payable, JOULE), money(amount, JOULE), money(int64(held), JOULE), why)
}

// blockedByHolds says why a supplier's open withdrawals must wait, or returns "". A chargeback can
// reach earnings whose withdrawal was already requested.
func (l *Ledger) blockedByHolds(now Time, id SupplierID) string {
	held := l.heldEarnings(now, id)
	lacking := -l.beyondHolds(id, l.jouleToKeep(now, id))
	if lacking <= 0 {
		return ""
	}
	if held == 0 {
		return fmt.Sprintf("supplier %q owes %s for sales that a fine or correction has repriced: cancel the withdrawal, and request less",
			l.supplierName(id), money(int64(lacking), JOULE))
	}
	return fmt.Sprintf("earnings of %s of supplier %q are held, which is %s more than its balance and stake: cancel the withdrawal, and request less",
		money(int64(held), JOULE), l.supplierName(id), money(int64(lacking), JOULE))
}

// checkRemedies refuses a customer's withdrawal of JOULE that may have come out of held earnings:
// a fine takes those too, and pays its remedy to the customer.
func (l *Ledger) checkRemedies(id CustomerID, amount int64) Result {
	held := int64(l.holdsFrom(l.now, id).amount())
	free := max(0, l.balance(l.customers.get(int(id)).account(JOULE))-held)
	if amount <= free {
		return Result{}
	}
	return refuse(CodeInsufficient, "customer %q can withdraw %s now, amount is %s: it has spent %s from payments that can be or were taken back",
		l.customerName(id), money(free, JOULE), money(amount, JOULE), money(held, JOULE))
}

// blockedRemedy says why a customer's open withdrawals in JOULE must wait, or returns "". A chargeback can reach
// a remedy that was already requested.
func (l *Ledger) blockedRemedy(now Time, id CustomerID) string {
	fined := slices.DeleteFunc(l.holdsFrom(max(now, l.now), id), func(h EarningsHold) bool { return !h.Fined })
	held := int64(min(fined.amount(), l.remediesOf(id)))
	if held <= l.balance(l.customers.get(int(id)).account(JOULE)) {
		return ""
	}
	return fmt.Sprintf("remedies of %s of customer %q are held, because its payments can be or were taken back: cancel the withdrawal, and request less",
		money(held, JOULE), l.customerName(id))
}

func (l *Ledger) restoreEarningsHolds(st *State) error {
	if !l.follows(RevisionHolds) && len(st.EarningsHolds) > 0 {
		return fmt.Errorf("restore ledger: revision %d has %d holds", l.revision, len(st.EarningsHolds))
	}
	for i, h := range st.EarningsHolds {
		known := l.customers.has(int(h.Customer)) && l.suppliers.has(int(h.Supplier)) && h.Reason >= HoldCardPayment && h.Reason <= HoldWrittenOff
		ordered := i == 0 || compareHolds(st.EarningsHolds[i-1], h) < 0
		if !known || !ordered || !h.Shares.get().isValid() || h.Until <= 0 || h.Charged <= 0 || h.Amount < 0 || h.Dollars < 0 || h.Unconverted < 0 || h.Unconverted > h.Charged {
			return fmt.Errorf("restore earnings hold %d: %+v is out of range or out of order", i+1, h)
		}
	}
	l.earningsHolds = slices.Clone(st.EarningsHolds)
	return nil
}
