package server_test

import (
	"errors"
	"slices"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// indebt makes the customer debtor, whose payment of 100 nUSD is charged back after it
// has taken the money out.
func (f *fixture) indebt() {
	f.t.Helper()
	do := func(key string, cmd ledger.Command) {
		res, err := f.node.Submit(f.t.Context(), ledger.Envelope{Key: "debtor " + key, Command: cmd})
		f.ok(errors.Join(err, res.Err()))
	}
	do("create", &ledger.CreateCustomer{Name: "debtor", Namespace: "debtor", PayIn: ledger.USD})
	do("in", &ledger.Deposit{Customer: "debtor", Currency: ledger.USD, Amount: 100, Ref: "card"})
	entry := f.node.Status().Entries
	do("out", &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "debtor", Currency: ledger.USD, Amount: 100, Ref: "wire"})
	do("back", &ledger.CorrectDeposit{Entry: entry, Customer: "debtor", Currency: ledger.USD, Deposited: 100, Amount: 100, Operator: "ann", Why: "charged back"})
}

func TestDebtIsShownRepaidAndWrittenOff(t *testing.T) {
	f := start(t)
	f.indebt()
	d, err := f.api.Deposit(t.Context(), &joulev1.DepositRequest{Key: "d", Customer: "debtor", Currency: joulev1.Currency_CURRENCY_USD, Amount: 30, Ref: "next"})
	if err != nil || d.Balance != 0 || d.DebtNusd != 70 {
		t.Errorf("deposit: got %v, %v", d, err)
	}
	for range 2 {
		w, err := f.api.WriteOffDebt(t.Context(), &joulev1.WriteOffDebtRequest{Key: "w", Customer: "debtor", Why: "gone"})
		if err != nil || w.WrittenOffNusd != 70 || w.DebtNusd != 0 {
			t.Errorf("write-off: got %v, %v", w, err)
		}
	}
	s, err := f.api.GetStatement(t.Context(), &joulev1.GetStatementRequest{Account: "debtor"})
	f.ok(err)
	var got []string
	for _, e := range s.Entries {
		if e.Reason != "" {
			got = append(got, e.Reason)
		}
	}
	if want := []string{"deposit", "withdraw", "debt", "correct", "deposit", "repay", "write off"}; !slices.Equal(got, want) {
		t.Errorf("statement: got %q, want %q", got, want)
	}
}
