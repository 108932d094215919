package ledger

import (
	"fmt"
	"math"
)

// A customer gets into debt when a deposit in USD is taken back after it was spent
// (rule M9). The debt is the negative balance of the account owed/NAME.

// WriteOff gives up a customer's debt as a loss: losses → owed.
type WriteOff struct {
	Customer string
	Amount   NUSD // 0: the whole debt
	Operator string
	Why      string
}

func (*WriteOff) Kind() CommandKind { return KindWriteOff }

func (c *WriteOff) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	Num(f, "amount", &c.Amount)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// DebtWrittenOff records who gave a debt up, and why; the transfer follows it.
type DebtWrittenOff struct {
	Customer      CustomerID
	Amount        NUSD
	Operator, Why string
}

func (*DebtWrittenOff) Kind() EntryKind { return EntryWriteOff }

func (w *DebtWrittenOff) Fields(f *Fields) {
	Num(f, "customer", &w.Customer)
	Num(f, "amount", &w.Amount)
	f.Text("operator", &w.Operator)
	f.Text("why", &w.Why)
}

// writeOff returns the amount as Result.ID, so that a repeat under the key has it too.
func (l *Ledger) writeOff(c *WriteOff) Result {
	var ck check
	ck.name("customer", c.Customer)
	if c.Amount < 0 {
		ck.failf("amount must be 0 (the whole debt) or above, got %d", c.Amount)
	}
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	id, ok := customerNamed(l, c.Customer)
	if !ok {
		return refuse(CodeNotFound, "customer %q not found", c.Customer)
	}
	debt, amount := l.debt(id), int64(c.Amount)
	switch {
	case debt == 0:
		return refuse(CodeInsufficient, "customer %q owes nothing", c.Customer)
	case amount > debt:
		return refuse(CodeInsufficient, "customer %q owes %s, amount is %s", c.Customer, money(debt, USD), money(amount, USD))
	case amount == 0:
		amount = debt
	}
	if res := l.checkLost(id, amount); res.Code != CodeOK {
		return res
	}
	if l.losses == 0 {
		l.losses = l.openAccount(accountLosses, 0, "", USD)
	}
	l.keepHoldsOfDebt(id, NUSD(amount))
	l.note(&DebtWrittenOff{Customer: id, Amount: NUSD(amount), Operator: c.Operator, Why: c.Why})
	l.transfer(&Transfer{Debit: l.losses, Credit: l.customers.get(int(id)).owed, Amount: amount, Reason: ReasonWriteOff})
	return Result{ID: uint64(amount)}
}

// checkLost refuses to write off what the customer's holds and open withdrawals can repay. After a
// write-off, the customer could spend or withdraw that money, and nothing would be held.
func (l *Ledger) checkLost(id CustomerID, amount int64) Result {
	c := l.customers.get(int(id))
	recoverable := l.balance(c.hold(USD)) + l.requestedOf(c.account(USD))
	if !l.follows(RevisionDollars) || amount <= l.debt(id)-recoverable {
		return Result{}
	}
	return refuse(CodeInsufficient, "customer %q still has %s in open leases and withdrawals, which repays its debt of %s when they end: end them first",
		l.customerName(id), money(recoverable, USD), money(l.debt(id), USD))
}

// debt is what a customer owes, in nUSD.
func (l *Ledger) debt(id CustomerID) int64 {
	if owed := l.customers.get(int(id)).owed; owed != 0 {
		return -l.balance(owed)
	}
	return 0
}

// checkNoDebt refuses a customer who owes something.
func (l *Ledger) checkNoDebt(id CustomerID) (Result, bool) {
	if debt := l.debt(id); debt > 0 {
		why := "for a payment that was taken back"
		if l.customers.get(int(id)).credit != 0 {
			why = "beyond its credit line"
		}
		return refuse(CodeInsufficient, "customer %q owes %s %s: a deposit must cover that first",
			l.customerName(id), money(debt, USD), why), false
	}
	return Result{}, true
}

// lend brings a customer's USD account up to amount, and books what that takes as debt.
func (l *Ledger) lend(account AccountID, amount int64, ref string) (Result, bool) {
	lacking := amount - l.balance(account)
	if lacking <= 0 {
		return Result{}, true
	}
	if !l.hasRoomForUSD(lacking) {
		return refuse(CodeOverflow, "a debt of %s would take all deposits and debts beyond %s", money(lacking, USD), money(math.MaxInt64, USD)), false
	}
	id := l.accounts.get(int(account)).party
	c := l.customers.edit(int(id))
	if c.owed == 0 {
		c.owed = l.openAccount(accountOwed, id, l.customerName(CustomerID(id)), USD)
	}
	l.lent += lacking
	l.transfer(&Transfer{Debit: c.owed, Credit: account, Amount: lacking, Reason: ReasonDebt, Ref: ref})
	return Result{}, true
}

// collectDebts repays debts from the USD that the command has brought to customers: a
// deposit, a refund, the rest of a hold, a failed withdrawal.
func (l *Ledger) collectDebts() {
	for _, id := range l.credited {
		c := l.customers.get(int(id))
		if amount := min(l.debt(id), l.balance(c.account(USD))); amount > 0 {
			l.lent -= amount
			l.transfer(&Transfer{Debit: c.account(USD), Credit: c.owed, Amount: amount, Reason: ReasonRepay})
		}
	}
	l.credited = l.credited[:0]
}

// hasRoomForUSD says whether amount can come from outside or be lent. The positive USD
// balances add up to the negative ones, so this keeps each of them within int64 (rule M1).
func (l *Ledger) hasRoomForUSD(amount int64) bool {
	return amount <= math.MaxInt64-l.lent+min(0, l.balance(externalUSD))
}

// sumLent adds up all debts, credit lines and losses, and checks their accounts.
func (l *Ledger) sumLent() (sum int64, err error) {
	for id, a := range l.accounts.all() {
		if !a.isLent() {
			continue
		}
		if a.balance > 0 || -a.balance > math.MaxInt64-sum {
			return 0, fmt.Errorf("account %q: balance %d", l.accountName(AccountID(id)), a.balance)
		}
		if a.kind == accountOwed && a.balance < 0 && l.balance(l.customers.get(int(a.party)).account(USD)) > 0 {
			return 0, fmt.Errorf("account %q: balance %d, though its customer has USD", l.accountName(AccountID(id)), a.balance)
		}
		sum -= a.balance
	}
	return sum, nil
}
