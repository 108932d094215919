package ledger

import "math"

// CreditLineRef is the reference of a debt that is left of a credit line.
const CreditLineRef = "credit line"

// SetCreditLine advances USD from credit/NAME to a customer's balance, or takes it back (rule
// M12). Leases so use it like any deposit. What the customer lacks when its line is lowered
// becomes its debt (rule M9).
type SetCreditLine struct {
	Customer string
	Limit    NUSD
	Why      string
}

func (*SetCreditLine) Kind() CommandKind { return KindSetCreditLine }

func (c *SetCreditLine) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	Num(f, "limit", &c.Limit)
	f.Text("why", &c.Why)
}

func (l *Ledger) setCreditLine(c *SetCreditLine) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	if c.Limit < 0 {
		ck.failf("limit must be 0 (none) or above, got %d", c.Limit)
	}
	id, res := l.checkedCustomer(&ck, c.Customer)
	if id == 0 {
		return res
	}
	switch more := int64(c.Limit) - l.creditLine(id); {
	case more > 0:
		return l.raiseCreditLine(id, more)
	case more < 0:
		return l.lowerCreditLine(id, -more)
	}
	return Result{}
}

func (l *Ledger) raiseCreditLine(id CustomerID, by int64) Result {
	c := l.customers.edit(int(id))
	switch {
	case c.payIn != USD:
		return refuse(CodeInvalid, "customer %q pays in JOULE, and credit lines are in USD", l.customerName(id))
	case c.status == CustomerClosed:
		return l.refuseInactive(CodeClosed, id)
	case !l.hasRoomForUSD(by):
		return refuse(CodeOverflow, "limit: %s more would take all deposits and debts beyond %s", money(by, USD), money(math.MaxInt64, USD))
	case c.credit == 0:
		c.credit = l.openAccount(accountCredit, uint32(id), l.customerName(id), USD)
	}
	l.lent += by
	l.transfer(&Transfer{Debit: c.credit, Credit: c.account(USD), Amount: by, Reason: ReasonCreditLine})
	return Result{}
}

func (l *Ledger) lowerCreditLine(id CustomerID, by int64) Result {
	c := *l.customers.get(int(id))
	res, ok := l.lend(c.account(USD), by, CreditLineRef)
	if ok {
		l.lent -= by
		l.transfer(&Transfer{Debit: c.account(USD), Credit: c.credit, Amount: by, Reason: ReasonCreditLine})
	}
	return res
}

// creditLine is what was advanced to a customer, in nUSD.
func (l *Ledger) creditLine(id CustomerID) int64 {
	if credit := l.customers.get(int(id)).credit; credit != 0 {
		return -l.balance(credit)
	}
	return 0
}

// ownFunds is the part of a balance that may be paid out: all but a credit line.
func (l *Ledger) ownFunds(id AccountID) int64 {
	a := l.accounts.get(int(id))
	if a.kind == accountCustomer && a.currency == USD {
		return max(0, a.balance-l.creditLine(CustomerID(a.party)))
	}
	return a.balance
}
