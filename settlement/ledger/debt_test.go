package ledger_test

import (
	"math"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestM9_AChargebackOfSpentMoney(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd}) // a slice costs 1 USD
	want := func(customer, owed int64) {
		t.Helper()
		b.l = throughSnapshot(t, b.l)
		if c, o := b.balance("customer/acme", ledger.USD), b.balance("owed/acme", ledger.USD); c != customer*usd || o != owed*usd {
			t.Errorf("got a balance of %d and owed/acme at %d, want %d and %d USD", c, o, customer, owed)
		}
	}
	deposit := func(cur ledger.Currency, n int64) *ledger.Deposit {
		return &ledger.Deposit{Customer: "acme", Currency: cur, Amount: n, Ref: "card"}
	}
	request := func(cur ledger.Currency, n int64) *ledger.RequestWithdrawal {
		return &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: cur, Amount: n, To: "bank"}
	}
	writeOff := func(n ledger.NUSD) *ledger.WriteOff {
		return &ledger.WriteOff{Customer: "acme", Amount: n, Operator: "ann", Why: "gone"}
	}
	b.must(deposit(ledger.USD, 100*usd))
	back := &ledger.CorrectDeposit{Entry: b.l.EntryCount(), Customer: "acme", Currency: ledger.USD, Deposited: 100 * usd, Amount: 100 * usd, Operator: "ann", Why: "charged back"}
	lease := b.open("running")
	b.must(request(ledger.USD, 9*usd))
	b.must(&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 70 * usd, Ref: "wire"})
	b.refused(back, ledger.CodeInsufficient) // as older servers decide
	b.must(&ledger.ReviseRules{})
	b.refused(writeOff(0), ledger.CodeInsufficient)
	b.must(back)
	want(0, -80)
	b.refused(back, ledger.CodeInsufficient)

	// A debtor gets no lease, not even from the surplus of a hold, and takes no JOULE out.
	b.refused(openCommand("another"), ledger.CodeInsufficient)
	b.must(&ledger.Mint{Amount: joule, Ref: "m"})
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: joule, Ref: "sold"})
	b.must(deposit(ledger.JOULE, joule))
	b.refused(request(ledger.JOULE, joule), ledger.CodeInsufficient)
	b.refused(deposit(ledger.USD, math.MaxInt64), ledger.CodeOverflow)

	b.wall(lease, 0, true)
	want(0, -79)
	b.must(&ledger.FailWithdrawal{Withdrawal: 1, Why: "fraud"})
	want(0, -70)
	b.must(deposit(ledger.USD, 30*usd))
	want(0, -40)
	b.refused(writeOff(41*usd), ledger.CodeInsufficient)
	b.must(writeOff(15 * usd))
	want(0, -25)
	b.must(deposit(ledger.USD, 30*usd))
	want(5, 0)
	b.open("another")
	if got := b.balance("losses", ledger.USD); got != -15*usd {
		t.Errorf("losses: got %d", got)
	}
}
