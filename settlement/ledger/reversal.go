package ledger

import (
	"slices"
	"strings"
)

// ReversedDepositsMax is how many deposits one ReversePayment may name.
const ReversedDepositsMax = 32

// ReversePayment books a refund or a dispute of a payment in USD, once for its reference (rule M14).
// It corrects the deposits in turn until it has its amount. What the customer lacks becomes its
// debt (rule M9).
type ReversePayment struct {
	Customer string
	Amount   NUSD
	Ref      string
	Deposits []ReversedDeposit // the payment, then what came back of its earlier reversals
	Operator string            // or cashier
	Why      string
}

// ReversedDeposit names a deposit. As with CorrectDeposit, whoever proposes and the audit check its
// customer and amount in the journal.
type ReversedDeposit struct {
	Ref    string
	Amount NUSD
}

func (*ReversePayment) Kind() CommandKind { return KindReversePayment }

func (c *ReversePayment) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	Num(f, "amount", &c.Amount)
	f.Text("ref", &c.Ref)
	listOf(f, "deposits", &c.Deposits, func(d *ReversedDeposit, f *Fields) {
		f.Text("ref", &d.Ref)
		Num(f, "amount", &d.Amount)
	})
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

func (c *ReversePayment) validate() (Result, bool) {
	var ck check
	ck.name("customer", c.Customer)
	ck.amount("amount", int64(c.Amount))
	ck.text("ref", c.Ref, RefBytesMax)
	ck.within("number of deposits", uint64(len(c.Deposits)), 1, ReversedDepositsMax)
	for i, d := range c.Deposits[:min(len(c.Deposits), ReversedDepositsMax)] {
		ck.amount("deposits.amount", int64(d.Amount))
		if slices.ContainsFunc(c.Deposits[:i], func(other ReversedDeposit) bool { return other.Ref == d.Ref }) {
			ck.failf("deposits must differ, got %s twice", quote(d.Ref))
		}
	}
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	return ck.result()
}

func (l *Ledger) reversePayment(c *ReversePayment) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	var mustHave int64
	if !l.follows(RevisionDebts) { // there are no debts before ReviseRules
		mustHave = int64(c.Amount)
	}
	from, res := l.payer(PartyCustomer, c.Customer, USD, mustHave)
	if res.Code != CodeOK {
		return res
	}
	return l.once("reversal", c.Ref, func() Result {
		var parts []Correction
		rest := int64(c.Amount)
		for _, d := range c.Deposits {
			entry, ok := l.PaymentEntry(d.Ref)
			if !ok {
				return refuse(CodeNotFound, "deposits: payment %s not found", quote(d.Ref))
			}
			if part := min(rest, int64(d.Amount)-l.depositsMoved[entry]); part > 0 {
				parts = append(parts, Correction{Corrects: entry, Deposit: DepositMoved{From: from, To: externalUSD, Amount: part}, Operator: c.Operator, Why: c.Why})
				rest -= part
			}
		}
		if rest > 0 {
			return refuse(CodeInsufficient, "amount is %s, but only %s are left of payment %s", money(int64(c.Amount), USD), money(int64(c.Amount)-rest, USD), quote(c.Deposits[0].Ref))
		}
		before := l.noteBeforeReversal(from)
		if res, ok := l.lend(from, int64(c.Amount), ref("correction", l.CorrectionCount()+1)); !ok {
			return res
		}
		for _, part := range parts {
			l.moveDeposit(part, USD, c.Ref)
		}
		payment, _ := l.PaymentEntry(c.Deposits[0].Ref)
		l.holdAfterReversal(before, payment)
		l.liftRestriction(c.Customer, c.Ref) // it stood for this reversal while that waited
		return Result{}
	})
}

// SplitRef returns the two parts of a reversal's reference, as in "correction/3 re_123". For any other
// transfer it returns the whole reference and "".
func (t *Transfer) SplitRef() (own, outside string) {
	if t.Reason != ReasonCorrect || t.Lease != 0 {
		return t.Ref, ""
	}
	own, outside, _ = strings.Cut(t.Ref, " ")
	return own, outside
}
