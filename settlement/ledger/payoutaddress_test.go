package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

func acmeAddress(to string) *ledger.SetPayoutAddress {
	return &ledger.SetPayoutAddress{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, To: to}
}

var acmeRequest = &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd}

func TestPayoutAddressIsProtectedLikeARequest(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd, Signed: true})
	o.agree(ledgertest.Grant("owner", ledger.RoleCustomer, "acme"))
	o.agree(ledgertest.Grant("other", ledger.RoleSupplier, "west-dc"))
	o.give("owner", acmeRequest, ledger.CodeInvalid)
	o.give("owner", acmeAddress("bank"), ledger.CodeOK)
	o.give("ann", acmeAddress("thief"), ledger.CodeWaiting)
	o.give("owner", acmeRequest, ledger.CodeOK)
	if w, _ := o.l.Withdrawal(1); w.To != "bank" {
		t.Errorf("got %+v", w)
	}
	for _, cmd := range []ledger.Command{acmeAddress("thief"), &ledger.CancelWithdrawal{Withdrawal: 1}} {
		for _, by := range []string{"owner", "made-up"} {
			o.send("forged", &ledger.Order{By: by, Role: ledger.RoleCustomer, Command: cmd}, ledger.CodeSignature, "")
		}
		o.give("other", cmd, ledger.CodeForbidden)
		o.give("till", cmd, ledger.CodeForbidden)
	}
	o.give("owner", &ledger.CancelWithdrawal{Withdrawal: 1}, ledger.CodeOK)
	o.wantBalance(1000)
	o.give("owner", acmeAddress(""), ledger.CodeOK)
	o.give("owner", acmeRequest, ledger.CodeInvalid)
}

func TestClaimAndCancelExcludeEachOther(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	for _, cmd := range []ledger.Command{acmeAddress("bank"), acmeRequest, acmeRequest, &ledger.CancelWithdrawal{Withdrawal: 1}, &ledger.ClaimWithdrawal{Withdrawal: 2, Operator: "ann"}} {
		o.give("ann", cmd, ledger.CodeOK)
	}
	for _, id := range []ledger.WithdrawalID{1, 2} {
		o.give("till", &ledger.ClaimWithdrawal{Withdrawal: id, Operator: "till"}, ledger.CodeClosed)
		o.give("bob", &ledger.CancelWithdrawal{Withdrawal: id}, ledger.CodeClosed)
	}
	o.give("till", &ledger.FailWithdrawal{Withdrawal: 2, Why: "not mine"}, ledger.CodeForbidden)
	o.give("ann", &ledger.ConfirmWithdrawal{Withdrawal: 2, Ref: "wire"}, ledger.CodeOK)
	if o.wantBalance(999); o.l.ClaimedBy(2) != "" {
		t.Error("the claim outlasts the withdrawal")
	}
}

func TestAutomaticPayouts(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	o.must(&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, To: "wallet", AutoFrom: 4 * joule / 10})
	account, _ := o.l.AccountByName("supplier/west-dc", ledger.JOULE)
	request, lease, ms := &ledger.RequestDuePayout{Account: account.ID}, o.open("a"), uint64(0)
	earn := func() { // 0.2 JOULE
		o.now, ms = o.now+36_000, ms+36_000
		o.wall(lease, ms, false)
	}
	earn()
	o.send("too little", request, ledger.CodeNotFound, "due")
	earn()
	o.send("first", request, ledger.CodeOK, "")
	if w, _ := o.l.Withdrawal(1); w.To != "wallet" || w.Amount != 4*joule/10 {
		t.Errorf("got %+v", w)
	}
	earn()
	earn()
	o.send("one is open", request, ledger.CodeNotFound, "due")
	o.must(&ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "paid"})
	if due := o.l.DuePayouts(); len(due) != 1 {
		t.Errorf("due: %v", due)
	}
	o.send("second", request, ledger.CodeOK, "")
	o.must(&ledger.CancelWithdrawal{Withdrawal: 2})
	o.send("turned off", request, ledger.CodeNotFound, "due")
}
