package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestM7_ARefusalLeavesItsKeyUnused(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{})
	pay := func(key string, amount int64, want ledger.Code) {
		t.Helper()
		env := &ledger.Envelope{Key: key, Command: &ledger.Deposit{Customer: "late", Currency: ledger.USD, Amount: amount, Ref: key}}
		if res := b.l.Apply(b.now, env); res.Code != want {
			t.Errorf("%s: got %v %s, want %v", key, res.Code, res.Msg, want)
		}
		b.l = throughSnapshot(t, b.l)
	}
	pay("kept for good", 1, ledger.CodeNotFound)
	b.must(&ledger.ForgetRefusals{})
	pay("kept for an hour", 1, ledger.CodeNotFound)
	b.must(&ledger.ReviseRules{})
	pay("never kept", 1, ledger.CodeNotFound)
	b.must(&ledger.CreateCustomer{Name: "late", Namespace: "late", PayIn: ledger.USD})
	for _, key := range []string{"kept for good", "kept for an hour", "never kept"} {
		pay(key, 1, ledger.CodeOK)
		pay(key, 1, ledger.CodeOK)
		pay(key, 2, ledger.CodeConflict)
	}
	if got := b.balance("customer/late", ledger.USD); got != 3 {
		t.Errorf("got a balance of %d, want each payment once", got)
	}
}
