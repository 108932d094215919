package ledger

import (
	"fmt"
	"math"
)

// CorrectDeposit puts right where a deposit went, by new transfers that name it:
// back out, where it was too much, and from there to the customer whose it is.
// (Neither learns of the other by its statement.) No more moves than the deposit
// brought, over all its corrections, and no more than its customer still has. A
// deposit that came to a customer by such a correction is corrected like any
// other. Result.ID is the correction's id.
//
// After ReviseRules, an Amount of USD goes back out even if the customer has spent it,
// as with a chargeback. What the customer lacks becomes its debt (rule M9).
type CorrectDeposit struct {
	Entry    uint64 // sequence of the deposit's transfer
	Customer string // that it went to
	Currency Currency
	// Deposited is the transfer's amount. Like the customer and the currency it is
	// looked up in the journal by whoever proposes, and checked by the audit.
	Deposited int64
	To        string // the right customer; "": it stays outside
	Amount    int64  // that moves; 0: all that can
	Operator  string
	Why       string
}

func (*CorrectDeposit) Kind() CommandKind { return KindCorrectDeposit }

func (c *CorrectDeposit) Fields(f *Fields) {
	Num(f, "entry", &c.Entry)
	f.Text("customer", &c.Customer)
	Num(f, "currency", &c.Currency)
	Num(f, "deposited", &c.Deposited)
	f.Text("to", &c.To)
	Num(f, "amount", &c.Amount)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// DepositMoved is what a correction of a deposit moved.
type DepositMoved struct {
	From, To AccountID // of customers; To may be the outside's
	Amount   int64
}

func (m *DepositMoved) Fields(f *Fields) {
	Num(f, "from", &m.From)
	Num(f, "to", &m.To)
	Num(f, "amount", &m.Amount)
}

// IsDeposit says whether a transfer brought its customer a deposit, from outside
// or by the correction of one.
func (t *Transfer) IsDeposit() bool {
	return t.Reason == ReasonDeposit || t.Reason == ReasonCorrect && t.Lease == 0
}

func (c *CorrectDeposit) validate() (Result, bool) {
	var ck check
	ck.name("customer", c.Customer)
	ck.currency("currency", c.Currency)
	ck.amount("deposited", c.Deposited)
	if c.To != "" {
		ck.name("to", c.To)
	}
	if c.To == c.Customer {
		ck.failf("to must be another customer than %q, who has the deposit", c.Customer)
	}
	if c.Amount < 0 {
		ck.failf("amount must be 0 (all that can) or above, got %d", c.Amount)
	}
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	return ck.result()
}

func (l *Ledger) correctDeposit(c *CorrectDeposit) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	if c.Entry == 0 || c.Entry > l.entryCount {
		return refuse(CodeNotFound, "entry %d not found, the last is %d", c.Entry, l.entryCount)
	}
	to := external(c.Currency)
	mustHave := c.Amount
	if l.follows(RevisionDebts) && c.Currency == USD && c.To == "" {
		mustHave = 0
	}
	from, res := l.payer(PartyCustomer, c.Customer, c.Currency, mustHave)
	if res.Code == CodeOK && c.To != "" {
		to, res = l.payer(PartyCustomer, c.To, c.Currency, 0)
	}
	if res.Code != CodeOK {
		return res
	}
	left, amount := c.Deposited-l.depositsMoved[c.Entry], c.Amount
	if amount == 0 {
		amount = min(left, l.ownFunds(from))
	}
	if amount <= 0 || amount > left {
		return refuse(CodeInsufficient, "entry %d: of the deposit of %s, %s are left to move, and customer %q has %s",
			c.Entry, money(c.Deposited, c.Currency), money(left, c.Currency), c.Customer, money(l.ownFunds(from), c.Currency))
	}
	before := l.noteBeforeReversal(from)
	if res, ok := l.lend(from, amount, ref("correction", l.CorrectionCount()+1)); !ok {
		return res
	}
	res = l.moveDeposit(Correction{Corrects: c.Entry, Deposit: DepositMoved{From: from, To: to, Amount: amount}, Operator: c.Operator, Why: c.Why}, c.Currency, "")
	l.holdAfterReversal(before, c.Entry)
	return res
}

// moveDeposit records a checked correction of a deposit and makes its transfers. outsideRef may be "".
func (l *Ledger) moveDeposit(c Correction, cur Currency, outsideRef string) Result {
	i, row := l.corrections.add()
	c.ID, c.At = CorrectionID(i), l.now
	*row = c
	l.depositsMoved[c.Corrects] += c.Deposit.Amount
	outside, legs := external(cur), uint32(1)
	if c.Deposit.To != outside {
		legs = 2
	}
	l.note(&CorrectionMade{ID: c.ID, Corrects: c.Corrects, Legs: legs, Operator: c.Operator, Why: c.Why})
	t := Transfer{Debit: c.Deposit.From, Credit: outside, Amount: c.Deposit.Amount, Reason: ReasonCorrect, Ref: ref("correction", c.ID)}
	if outsideRef != "" {
		t.Ref += " " + outsideRef
	}
	l.transfer(&t)
	if c.Deposit.To != outside {
		t.Debit, t.Credit = outside, c.Deposit.To
		l.transfer(&t)
	}
	return Result{ID: uint64(c.ID)}
}

func (l *Ledger) restoreDepositMoved(c *Correction) error {
	m := &c.Deposit
	from, ok := rowOf(&l.accounts, m.From)
	to, known := rowOf(&l.accounts, m.To)
	var ck check
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	if !ok || !known || m.From == m.To || from.kind != accountCustomer || to.kind != accountCustomer && m.To != external(to.currency) ||
		from.currency != to.currency || m.Amount <= 0 || m.Amount > math.MaxInt64-l.depositsMoved[c.Corrects] || len(c.Legs) > 0 ||
		c.Corrects == 0 || c.Corrects > l.entryCount || ck.msg != "" {
		return fmt.Errorf("%+v: %s", *c, ck.msg)
	}
	l.depositsMoved[c.Corrects] += m.Amount
	return nil
}
