package ledger

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// UntilLifted is the end of a restriction that doesn't expire.
const UntilLifted Time = math.MaxInt64

// RestrictPayouts keeps a customer's money from being paid out while a payment can still be
// taken back (rule M15). It replaces the restriction with the same reference. Lifting
// a reference that begins with EarningsRefPrefix releases a supplier's held earnings (rule M18).
type RestrictPayouts struct {
	Customer string
	Ref      string
	// Amount is that of the deposit with this reference, which must stay in the balance. It counts
	// once the deposit is recorded, less what was taken back. 0 stops all of the customer's payouts.
	Amount NUSD
	Until  Time // 0 lifts the restriction
}

func (*RestrictPayouts) Kind() CommandKind { return KindRestrictPayouts }

func (c *RestrictPayouts) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	f.Text("ref", &c.Ref)
	Num(f, "amount", &c.Amount)
	Num(f, "until", &c.Until)
}

func compareRestrictions(a, b RestrictPayouts) int {
	return cmp.Or(cmp.Compare(a.Customer, b.Customer), cmp.Compare(a.Ref, b.Ref))
}

func (l *Ledger) checkRestriction(c *RestrictPayouts) Result {
	var ck check
	ck.text("ref", c.Ref, RefBytesMax)
	if c.Amount < 0 {
		ck.failf("amount must be 0 (all payouts) or above, got %d", c.Amount)
	}
	if c.Until < 0 {
		ck.failf("until must be 0 (lifted) or above, got %d", c.Until)
	}
	_, res := l.checkedCustomer(&ck, c.Customer)
	return res
}

// restrictPayouts returns 1 as Result.ID if it has replaced or lifted a restriction.
func (l *Ledger) restrictPayouts(c *RestrictPayouts) Result {
	res := l.checkRestriction(c)
	if res.Code != CodeOK {
		return res
	}
	id, _ := customerNamed(l, c.Customer)
	l.dropEndedHolds(id) // or a new dispute would bring them back
	if l.releaseEarnings(id, c) {
		res.ID = 1
	}
	l.restrictions = slices.DeleteFunc(l.restrictions, func(r RestrictPayouts) bool { return r.Until <= l.now })
	if l.liftRestriction(c.Customer, c.Ref) {
		res.ID = 1
	}
	if c.Until > l.now {
		i, _ := slices.BinarySearchFunc(l.restrictions, *c, compareRestrictions)
		l.restrictions = slices.Insert(l.restrictions, i, *c)
	}
	return res
}

func (l *Ledger) liftRestriction(customer, ref string) bool {
	i, found := slices.BinarySearchFunc(l.restrictions, RestrictPayouts{Customer: customer, Ref: ref}, compareRestrictions)
	if found {
		l.restrictions = slices.Delete(l.restrictions, i, i+1)
	}
	return found
}

// restrictionsOf returns a customer's restrictions that are in force at a time.
func (l *Ledger) restrictionsOf(now Time, id CustomerID) []RestrictPayouts {
	name := l.customerName(id)
	first, _ := slices.BinarySearchFunc(l.restrictions, RestrictPayouts{Customer: name}, compareRestrictions)
	var inForce []RestrictPayouts
	for _, r := range l.restrictions[first:] {
		if r.Customer != name {
			break
		}
		if r.Until > now {
			inForce = append(inForce, r)
		}
	}
	return inForce
}

// checkNotDisputed refuses a customer whose payouts are all stopped.
func (l *Ledger) checkNotDisputed(now Time, id CustomerID) Result {
	for _, r := range l.restrictionsOf(now, id) {
		if r.Amount == 0 {
			return refuse(CodeInsufficient, "customer %q gets no payouts until the dispute or reversal %s is settled", r.Customer, quote(r.Ref))
		}
	}
	return Result{}
}

// checkRestrictions refuses a new withdrawal during a dispute, or of money that is in its waiting period.
// What the customer has spent counts against its other money first, since a chargeback takes the whole payment.
func (l *Ledger) checkRestrictions(id CustomerID, cur Currency, amount int64) Result {
	res := l.checkNotDisputed(l.now, id)
	if res.Code != CodeOK || amount == 0 {
		return res
	}
	if cur == JOULE {
		return l.checkRemedies(id, amount)
	}
	var waiting NUSD
	var last RestrictPayouts
	for _, r := range l.restrictionsOf(l.now, id) {
		left := l.stillWaiting(r)
		if left <= 0 {
			continue
		}
		waiting = plus(waiting, left)
		if r.Until > last.Until {
			last = r
		}
	}
	free := max(0, l.ownFunds(l.customers.get(int(id)).account(USD))-int64(waiting))
	if amount <= free {
		return Result{}
	}
	hours := (last.Until-l.now-1)/hourMs + 1
	return refuse(CodeInsufficient, "customer %q can withdraw %s now, amount is %s: card payments of %s are in their waiting period, the last (%s) for up to %d h",
		last.Customer, money(free, USD), money(amount, USD), money(int64(waiting), USD), quote(last.Ref), hours)
}

// stillWaiting returns how much of a restricted payment is recorded, and wasn't taken back.
func (l *Ledger) stillWaiting(r RestrictPayouts) NUSD {
	entry, recorded := l.PaymentEntry(r.Ref)
	if !recorded {
		return 0
	}
	return r.Amount - NUSD(l.depositsMoved[entry])
}

// PayoutBlocked says why an open withdrawal may not be paid at a time, or returns "" (rules M15, M18).
func (l *Ledger) PayoutBlocked(now Time, w *Withdrawal) string {
	if l.payoutsHeld {
		return l.checkNotHeld().Msg
	}
	a, _ := rowOf(&l.accounts, w.Account)
	if a.kind == accountSupplier {
		return l.blockedForSupplier(now, SupplierID(a.party), w)
	}
	if a.kind != accountCustomer {
		return ""
	}
	if res, ok := l.checkNoDebt(CustomerID(a.party)); !ok {
		return res.Msg
	}
	why := l.checkNotDisputed(now, CustomerID(a.party)).Msg
	if why == "" && w.Currency == JOULE {
		return l.blockedRemedy(now, CustomerID(a.party))
	}
	return why
}

func (l *Ledger) blockedForSupplier(now Time, id SupplierID, w *Withdrawal) string {
	if l.Suspended(id) {
		return l.checkNotSuspended(id).Msg
	}
	if sale, ok := l.sales.get(uint32(w.ID)); ok && sale.Amount == 0 { // it takes none of the held JOULE
		return l.blockedSale(now, id)
	}
	why := l.blockedByHolds(now, id)
	if why == "" && w.Currency == USD {
		return l.blockedSale(now, id)
	}
	return why
}

// DepositCorrected returns how much of the deposit in an entry was moved or taken back.
func (l *Ledger) DepositCorrected(entry uint64) int64 { return l.depositsMoved[entry] }

func (l *Ledger) restoreRestrictions(rows []RestrictPayouts) error {
	for i := range rows {
		if res := l.checkRestriction(&rows[i]); res.Code != CodeOK {
			return fmt.Errorf("restore restriction %d: %w", i+1, res.Err())
		}
		if i > 0 && compareRestrictions(rows[i-1], rows[i]) >= 0 {
			return fmt.Errorf("restore restriction %d: out of order", i+1)
		}
	}
	l.restrictions = slices.Clone(rows)
	return nil
}
