package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestM13_AnAutomaticPayoutIsApprovedFirst(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd, Signed: true})
	start := func(id ledger.WithdrawalID, amount int64) *ledger.StartPayout {
		return &ledger.StartPayout{Withdrawal: id, Currency: ledger.USD, Amount: amount * usd, To: "bank", Operator: "till"}
	}
	for _, amount := range []int64{200, 300} {
		o.agree(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: amount * usd, To: "bank"})
	}
	fail := &ledger.FailWithdrawal{Withdrawal: 2, Why: "takes too long"}
	earlier := o.give("ann", fail, ledger.CodeWaiting)
	o.give("till", start(1, 100), ledger.CodeInvalid) // understated, to stay below the limit
	for _, cmd := range []*ledger.StartPayout{start(1, 200), start(2, 300)} {
		order := o.give("till", cmd, ledger.CodeWaiting)
		if o.approve("ann", order, ledger.CodeOK); o.l.ClaimedBy(cmd.Withdrawal) != "" {
			t.Error("one approval has started the payout")
		}
		o.approve("bob", order, ledger.CodeOK)
	}
	o.approve("bob", earlier, ledger.CodeForbidden)
	o.give("ann", fail, ledger.CodeForbidden)
	o.give("ann", &ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{1}, Ref: "by hand"}, ledger.CodeForbidden)
	o.give("till", &ledger.BookOnce{Command: &ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "wire"}}, ledger.CodeOK)
	o.give("till", fail, ledger.CodeWaiting)
	o.give("ann", &ledger.RevokeAccess{Name: "till"}, ledger.CodeOK)
	o.agree(fail)
	o.wantBalance(800)
}

func TestM14_APaymentIsReversedOnceAndNoFurther(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	card, won := ledger.ReversedDeposit{Ref: "card", Amount: 100 * usd}, ledger.ReversedDeposit{Ref: "won", Amount: 30 * usd}
	deposit := func(d ledger.ReversedDeposit) {
		o.give("till", &ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: int64(d.Amount), Ref: d.Ref}}, ledger.CodeOK)
	}
	reverse := func(ref string, amount ledger.NUSD, want ledger.Code, of ...ledger.ReversedDeposit) {
		t.Helper()
		o.give("till", &ledger.ReversePayment{Customer: "acme", Amount: amount * usd, Ref: ref, Deposits: of, Operator: "till", Why: "disputed"}, want)
	}
	reverse("a", 30, ledger.CodeNotFound, card)
	deposit(card)
	reverse("a", 30, ledger.CodeOK, card)
	reverse("a", 20, ledger.CodeExists, card)
	reverse("b", 100, ledger.CodeInsufficient, card)
	reverse("b", 100, ledger.CodeInvalid, card, card)
	deposit(won)
	o.give("till", &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1090 * usd, Ref: "out"}, ledger.CodeOK)
	reverse("b", 100, ledger.CodeOK, card, won)
	reverse("c", 1, ledger.CodeInsufficient, card, won)
	if got := o.balance("owed/acme", ledger.USD); got != -90*usd {
		t.Errorf("owed/acme has %d", got)
	}
	o.refused(openCommand("new"), ledger.CodeInsufficient)
	deposit(ledger.ReversedDeposit{Ref: "next", Amount: 95 * usd})
	o.wantBalance(5)
	o.open("new")
}

func TestSupplierDeposit(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	back := &ledger.SupplierDeposit{Supplier: "west-dc", Amount: joule, Ref: "tx"}
	o.give("till", back, ledger.CodeInsufficient)
	o.give("till", &ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 5 * joule, Ref: "sold"}, ledger.CodeOK)
	o.give("till", back, ledger.CodeOK)
	o.give("till", back, ledger.CodeExists)
	o.give("till", &ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.JOULE, Amount: joule, Ref: "tx"}}, ledger.CodeExists)
	if got := o.balance("supplier/west-dc", ledger.JOULE); got != joule {
		t.Errorf("the supplier has %d", got)
	}
}
