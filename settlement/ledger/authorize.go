package ledger

import (
	"math"
	"reflect"
	"slices"
)

// sensitivity is what a command needs beside a role that may give it.
type sensitivity uint8

const (
	needsQuorum    sensitivity = iota // a signature, and as many operators as the policy asks for; the default
	needsSignature                    // of its giver, where the policy asks for signatures
	needsNothing
)

// Authorize checks who gives an order and its signature, and reports whether it must wait for
// approval (rules O2, O3). It changes nothing. By is "" for a command without a name.
func (l *Ledger) Authorize(now Time, key string, o *Order) (waits bool, _ Result) {
	policy, needs := &l.controls.Approvals, l.sensitivityOf(o)
	signed, quorum := policy.Signed && needs != needsNothing, policy.Quorum() > 1 && needs == needsQuorum
	if o.By == "" {
		switch {
		case signed:
			return false, refuse(CodeSignature, "this command must be signed, and nobody has")
		case policy.Quorum() > 1 && needs != needsNothing:
			return false, refuse(CodeForbidden, "this command must name who gave it")
		}
		return false, Result{}
	}
	if res := l.checkGiver(now, o, needs); res.Code != CodeOK {
		return false, res
	}
	if res := l.checkOthersPayouts(now, o); res.Code != CodeOK {
		return false, res
	}
	// A signature is checked even where none is required. Otherwise the audit log could show a command as signed by somebody
	// who never gave it.
	if signed || o.Signed() {
		return quorum, l.checkSignature(now, key, o)
	}
	return quorum, Result{}
}

// checkGiver checks an order's name and role. The API checks them too, but a signature must
// not let a lying server pass a cashier or a customer off as an operator.
func (l *Ledger) checkGiver(now Time, o *Order, needs sensitivity) Result {
	p, known := l.Person(o.By)
	payment := slices.Contains(typeOf(Unwrap(o.Command)).Givers, RoleCashier)
	_, redirects := o.Command.(*SetPayoutAddress)
	switch named := operatorOf(Unwrap(o.Command)); {
	case p.Barred(now) != "":
		return refuse(CodeForbidden, "the access of %q is %s", o.By, p.Barred(now))
	case known && p.Role != o.Role:
		return refuse(CodeForbidden, "%q has the role %s in the ledger, not %s", o.By, p.Role, o.Role)
	case named != "" && named != o.By:
		return refuse(CodeForbidden, "operator: %q can't act as %s", o.By, quote(named))
	case l.payoutsHeld && redirects && o.Role != RoleOperator: // its token may have been revoked in the lost history
		return l.checkNotHeld()
	case o.Role == RoleCashier && l.failsOthersClaim(o):
		return refuse(CodeForbidden, "somebody else is paying this withdrawal: only they or an operator can give it back")
	case l.cashierReleasesEarnings(o):
		return refuse(CodeForbidden, "only an operator can release held earnings")
	case needs == needsNothing, o.Role == RoleOperator, o.Role == RoleCashier && payment, l.isSelfService(o):
		return Result{}
	}
	return refuse(CodeForbidden, "this order is not for %ss", o.Role)
}

// sensitivityOf classifies an order by its command's description.
func (l *Ledger) sensitivityOf(o *Order) sensitivity {
	cmd := Unwrap(o.Command)
	if l.isSelfService(o) {
		if l.controls.Approvals.Signed && l.ownerHasKey(o) {
			return needsSignature
		}
		return needsNothing
	}
	t := typeOf(cmd)
	switch {
	case t.needs != needsQuorum && (t.when == nil || t.when(l, o, cmd)):
		return t.needs
	case t.value != nil && t.value(l, cmd) <= l.controls.Approvals.Above:
		return needsSignature
	}
	return needsQuorum
}

// revokesLesserRole reports whether the person is neither operator nor auditor. Revoking a leaked
// token must be quick, but no operator may remove the others.
func (l *Ledger) revokesLesserRole(_ *Order, c *RevokeAccess) bool {
	p, _ := l.Person(c.Name)
	return p.Role != RoleOperator && p.Role != RoleAuditor
}

// isFeedOverride reports whether the feed overrides the guard after a price has returned to where it was.
func (l *Ledger) isFeedOverride(o *Order, c *OverrideRate) bool {
	return o.By == "" && c.ForMs <= l.policy.Guard.WindowMs && l.IsBackFromDoubt()
}

// isSelfService reports whether a person decides on their own payouts, or replaces their own
// token and nothing else.
func (l *Ledger) isSelfService(o *Order) bool {
	if c, ok := o.Command.(*RotateAccess); ok {
		return o.By != "" && c.Name == o.By && !c.HasKey() && c.Expires == 0
	}
	party, name := l.payeeOf(o.Command)
	p, known := l.Person(o.By)
	return (o.Role == RoleCustomer && party == PartyCustomer || o.Role == RoleSupplier && party == PartySupplier) && (!known || p.Subject == name)
}

// payeeOf returns whose payout a command requests, directs or cancels; 0 for other commands.
func (l *Ledger) payeeOf(cmd Command) (Party, string) {
	switch c := cmd.(type) {
	case *RequestWithdrawal:
		return c.Party, c.Name
	case *SetPayoutAddress:
		return c.Party, c.Name
	case *CancelWithdrawal:
		w, _ := l.Withdrawal(c.Withdrawal)
		return l.Owner(w.Account)
	}
	return 0, ""
}

// ownerHasKey reports whether the owner in a self-service order was given an SSH key. A
// revoked key counts too, or one operator could lift the protection by revoking it.
func (l *Ledger) ownerHasKey(o *Order) bool {
	party, name := l.payeeOf(o.Command)
	for _, p := range l.people.rows.all() {
		if p.HasKey() && (p.Name == o.By || party != 0 && p.Role == o.Role && p.Subject == name) {
			return true
		}
	}
	return false
}

func (l *Ledger) correctionValue(c *Correct) (value NUSD) {
	for _, leg := range c.Legs {
		value = plus(value, l.inUSD(leg.Amount, leg.Currency))
	}
	return value
}

func (l *Ledger) writeOffValue(c *WriteOff) NUSD {
	if customer, ok := l.Customer(c.Customer); ok && c.Amount == 0 {
		return NUSD(l.debt(customer.ID))
	}
	return c.Amount
}

func (l *Ledger) creditLineValue(c *SetCreditLine) NUSD {
	customer, _ := l.Customer(c.Customer)
	return max(c.Limit, customer.CreditLine)
}

func (l *Ledger) closingValue(c *CloseCustomer) (value NUSD) {
	for _, cur := range []Currency{USD, JOULE} {
		left, _ := l.AccountByName("customer/"+c.Customer, cur)
		value = plus(value, l.inUSD(left.Balance, cur))
	}
	return value
}

func (l *Ledger) voidedValue(c *VoidFine) NUSD {
	f, _ := l.Fine(c.Fine)
	return max(l.inUSD(int64(f.Plan.Taken()), JOULE), l.reportValue(c.Fine), l.finedDollars(&f))
}

func (l *Ledger) withdrawalsValue(ids ...WithdrawalID) (value NUSD) {
	for _, id := range ids {
		w, _ := l.Withdrawal(id)
		value = plus(value, l.inUSD(w.Amount, w.Currency))
	}
	return value
}

// inUSD values an amount at the rate in force, rounded up. Without a rate, JOULE may be
// worth anything.
func (l *Ledger) inUSD(amount int64, cur Currency) NUSD {
	rate, ok := l.Rate()
	switch {
	case amount <= 0 || cur != JOULE:
		return NUSD(max(amount, 0))
	case !ok:
		return math.MaxInt64
	}
	return NUSD(u128{}.addMul(uint64(amount), uint64(rate.NUSDPerJoule)).add(nano - 1).divSat(nano))
}

// operatorOf returns a command's field Operator, which must name its giver, or "" if it has none.
func operatorOf(cmd Command) string {
	fields := reflect.Indirect(reflect.ValueOf(cmd))
	if fields.Kind() != reflect.Struct {
		return ""
	}
	if operator := fields.FieldByName("Operator"); operator.IsValid() {
		return operator.String()
	}
	return ""
}
