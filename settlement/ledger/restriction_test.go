package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func request(dollars int64) *ledger.RequestWithdrawal {
	return &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: dollars * usd, To: "bank"}
}

func (o office) payByCard(ref string, dollars int64) {
	o.give("till", &ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: dollars * usd, Ref: ref}}, ledger.CodeOK)
}

func reversal(ref string, dollars ledger.NUSD) *ledger.ReversePayment {
	return &ledger.ReversePayment{Customer: "acme", Amount: dollars * usd, Ref: ref, Deposits: []ledger.ReversedDeposit{{Ref: "card", Amount: 100 * usd}}, Operator: "till", Why: "disputed"}
}

func TestM15_NoPayoutStartsForADebtor(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	o.payByCard("card", 100)
	o.give("ann", request(500), ledger.CodeOK)
	o.give("ann", request(600), ledger.CodeOK)
	o.give("till", reversal("dispute", 100), ledger.CodeOK)
	o.give("ann", &ledger.ClaimWithdrawal{Withdrawal: 1, Operator: "ann"}, ledger.CodeOK) // as older servers decide
	o.must(&ledger.SecondRevision{})
	start := &ledger.StartPayout{Withdrawal: 2, Currency: ledger.USD, Amount: 600 * usd, To: "bank", Operator: "till"}
	o.give("till", start, ledger.CodeInsufficient)
	o.give("ann", &ledger.ClaimWithdrawal{Withdrawal: 2, Operator: "ann"}, ledger.CodeInsufficient)
	o.give("ann", &ledger.FailWithdrawal{Withdrawal: 1, Why: "charged back"}, ledger.CodeOK)
	o.wantBalance(400)
	o.give("till", start, ledger.CodeOK)
}

func TestM15_NoPayoutDuringADispute(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 2000 * usd, Signed: true})
	o.must(&ledger.SecondRevision{})
	o.payByCard("card", 100)
	o.give("ann", request(1), ledger.CodeOK)
	for _, ref := range []string{"open", "waiting reversal"} {
		o.give("till", &ledger.RestrictPayouts{Customer: "acme", Ref: ref, Until: ledger.UntilLifted}, ledger.CodeOK)
	}
	o.give("till", reversal("waiting reversal", 100), ledger.CodeOK)
	claim := &ledger.ClaimWithdrawal{Withdrawal: 1, Operator: "ann"}
	for _, cmd := range []ledger.Command{claim, request(1), &ledger.CloseCustomer{Customer: "acme", Why: "asked", USDTo: "bank"}} {
		o.give("ann", cmd, ledger.CodeInsufficient)
	}
	lift := &ledger.RestrictPayouts{Customer: "acme", Ref: "open"}
	own := o.order("own", "owner", lift)
	own.Role = ledger.RoleCustomer
	o.send("own", own, ledger.CodeForbidden, "not for customers")
	o.give("till", lift, ledger.CodeOK)
	o.give("ann", claim, ledger.CodeOK)
}

func TestM15_CardMoneyWaits(t *testing.T) {
	const day = 24 * 3_600_000
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	o.give("till", &ledger.RestrictPayouts{Customer: "acme", Ref: "card", Amount: 100 * usd, Until: o.now + day}, ledger.CodeOK)
	o.give("till", &ledger.RestrictPayouts{Customer: "acme", Ref: "never recorded", Amount: 5 * usd, Until: o.now + day}, ledger.CodeOK)
	o.payByCard("card", 100)
	o.give("till", reversal("refund", 30), ledger.CodeOK)
	o.send("k", o.order("k", "ann", request(1001)), ledger.CodeInsufficient, `"card") for up to 24 h`)
	o.give("ann", request(1000), ledger.CodeOK)
	o.give("ann", &ledger.CloseCustomer{Customer: "acme", Why: "asked", USDTo: "bank"}, ledger.CodeInsufficient)
	o.open("card money pays for leases at once")
	o.now += day - 1
	o.give("ann", request(60), ledger.CodeInsufficient)
	o.now++
	o.give("ann", request(60), ledger.CodeOK)
}
