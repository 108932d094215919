package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestOnePaymentPaysSeveralWithdrawals(t *testing.T) {
	b := sharedBench(t, ledger.USD, 10)
	for range 5 {
		b.must(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, To: "bank"})
	}
	batch := func(ref string, ids ...ledger.WithdrawalID) ledger.Command {
		return &ledger.ConfirmBatch{Withdrawals: ids, Ref: ref}
	}
	b.must(&ledger.FailWithdrawal{Withdrawal: 5, Why: "closed"})
	b.refused(batch("0xfeed"), ledger.CodeInvalid)
	b.refused(batch("0xfeed", 1, 1), ledger.CodeInvalid)
	b.refused(batch("0xfeed", 1, 9), ledger.CodeNotFound)
	b.refused(batch("0xfeed", 1, 5), ledger.CodeClosed)
	b.must(batch("0xfeed", 1, 2))
	b.must(batch("0xfeed", 1, 2))
	b.l = throughSnapshot(t, b.l)
	b.refused(batch("0xfeed", 3, 4), ledger.CodeExists)
	b.refused(&ledger.BookOnce{Command: &ledger.ConfirmWithdrawal{Withdrawal: 3, Ref: "0xfeed"}}, ledger.CodeExists)
	b.refused(batch("0xbeef", 3, 2), ledger.CodeClosed)
	b.must(batch("0xfeed", 3, 2))
	if got := b.balance("withdrawing", ledger.USD); got != 1 {
		t.Errorf("got %d under way, want withdrawal 4 alone", got)
	}
	for p := range b.l.Payouts(0) {
		t.Errorf("%+v is listed as recorded without a request", p)
	}
}
