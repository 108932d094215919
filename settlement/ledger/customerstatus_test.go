package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func acmeDeposits(n int64) *ledger.Deposit {
	return &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: n, Ref: "card"}
}

func acmeRequests(n int64) *ledger.RequestWithdrawal {
	return &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: n, To: "bank"}
}

func TestM11_SuspendResumeClose(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd}) // a minute costs 1 USD
	closing := &ledger.CloseCustomer{Customer: "acme", Why: "leaves", USDTo: "bank"}
	b.must(acmeDeposits(10 * usd))
	lease := b.open("running")
	b.must(&ledger.SuspendCustomer{Customer: "acme", Why: "abuse"})
	b.l = throughSnapshot(t, b.l)
	b.refused(openCommand("new"), ledger.CodeInsufficient)
	b.refused(acmeRequests(1), ledger.CodeClosed)
	b.refused(closing, ledger.CodeInsufficient)
	if stop := b.wall(lease, 60_000, false).Stop; stop != ledger.CloseOperator {
		t.Errorf("the host is told %d, want to stop for the operator", stop)
	}
	b.wall(lease, 120_000, true)

	b.refused(&ledger.CloseCustomer{Customer: "acme", Why: "leaves"}, ledger.CodeInvalid)
	for range 2 {
		w, _ := b.l.Withdrawal(ledger.PaidBack(b.must(closing))[0])
		if w.Amount != 8*usd || w.To != "bank" || b.balance("customer/acme", ledger.USD) != 0 {
			t.Errorf("got %+v, want all that two minutes have left", w)
		}
		b.must(&ledger.FailWithdrawal{Withdrawal: w.ID, Why: "bounced"})
	}
	b.l = throughSnapshot(t, b.l)
	b.refused(openCommand("late"), ledger.CodeInsufficient)
	b.refused(acmeDeposits(1), ledger.CodeClosed)
	b.refused(&ledger.SetCreditLine{Customer: "acme", Limit: 1, Why: "x"}, ledger.CodeClosed)
	b.must(&ledger.ResumeCustomer{Customer: "acme"})
	b.open("back")
}

func TestM12_ACreditLinePaysForLeasesOnly(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd})
	line := func(limit ledger.NUSD, balance, owed int64) {
		t.Helper()
		b.must(&ledger.SetCreditLine{Customer: "acme", Limit: limit * usd, Why: "contract"})
		err := b.l.Verify()
		b.l = throughSnapshot(t, b.l)
		debt, _ := b.l.AccountByName("owed/acme", ledger.USD)
		if got := b.balance("customer/acme", ledger.USD); err != nil || got != balance*usd || debt.Balance != -owed*usd {
			t.Errorf("got a balance of %d and a debt of %d, %v, want %d and %d USD", got, -debt.Balance, err, balance, owed)
		}
	}
	closing := &ledger.CloseCustomer{Customer: "acme", Why: "leaves", USDTo: "bank"}
	b.must(acmeDeposits(2 * usd))
	line(10, 12, 0)
	b.refused(acmeRequests(2*usd+1), ledger.CodeInsufficient)
	b.must(acmeRequests(2 * usd))
	b.refused(&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, Ref: "r"}, ledger.CodeInsufficient)
	b.refused(&ledger.CorrectDeposit{Entry: 1, Customer: "acme", Currency: ledger.USD, Deposited: 2 * usd, Operator: "ann", Why: "x"}, ledger.CodeInsufficient)
	b.refused(closing, ledger.CodeInsufficient)
	b.wall(b.open("on credit"), 4*60_000, true)
	line(3, 0, 1)
	b.refused(openCommand("in debt"), ledger.CodeInsufficient)
	line(5, 1, 0)
	line(0, 0, 4)
	b.refused(closing, ledger.CodeInsufficient)
	b.must(acmeDeposits(4 * usd))
	if back := ledger.PaidBack(b.must(closing)); back != nil {
		t.Errorf("got withdrawals %d of an empty account", back)
	}
}
