package dashboard_test

import (
	"net/http"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func TestM18_ASupplierSeesWhatIsHeld(t *testing.T) {
	s := newSite(t, withHistory)
	b, ctx := s.signIn("supplier", "home-lab"), t.Context()
	account := must(s.api.ListAccounts(ctx, &joulev1.ListAccountsRequest{Name: "customer/orbit"}))
	// The customer takes out what it has left, and then its first payment is taken back.
	must(s.api.RequestWithdrawal(ctx, &joulev1.RequestWithdrawalRequest{Key: "out", Party: joulev1.Party_PARTY_CUSTOMER, Name: "orbit",
		Currency: joulev1.Currency_CURRENCY_USD, Amount: account.Accounts[0].Balance, To: "bank"}))
	must(s.api.ReversePayment(ctx, &joulev1.ReversePaymentRequest{Key: "back", Customer: "orbit", AmountNusd: 500e9, Ref: "du_1", Why: "disputed",
		Deposits: []*joulev1.ReversedDeposit{{Ref: "wire-4102", AmountNusd: 500e9}}}))

	funds := must(s.api.GetSupplierFunds(ctx, &joulev1.GetSupplierFundsRequest{Supplier: "home-lab"}))
	supplier := must(s.api.GetSupplier(ctx, &joulev1.GetSupplierRequest{Supplier: "home-lab"}))
	if len(funds.Holds) != 1 || funds.Holds[0].Customer != "orbit" || funds.Holds[0].Reason != "chargeback" || funds.Holds[0].UntilUnixMs != nil {
		t.Fatalf("got %v, want the hold of one chargeback", funds)
	}
	uncovered := max(0, funds.Holds[0].AmountNj-funds.BondedNj-funds.UnbondingNj)
	if uncovered == 0 || funds.HeldNj != min(uncovered, supplier.BalanceNj) || funds.PayableNj+funds.HeldNj != supplier.BalanceNj {
		t.Errorf("got %v with a balance of %d", funds, supplier.BalanceNj)
	}
	b.get("/suppliers/home-lab/payouts").has(http.StatusOK, "<td>orbit<td>the customer").has(http.StatusOK, `value="`+money.Number(money.Joule, funds.PayableNj))

	must(s.api.RestrictPayouts(ctx, &joulev1.RestrictPayoutsRequest{Key: "release", Customer: "orbit", Ref: "earnings/home-lab"}))
	if a := b.get("/suppliers/home-lab/payouts"); strings.Contains(a.text, "On hold") {
		t.Error("released earnings are still shown as held")
	}
}

func TestM19_ASupplierCanChooseDollars(t *testing.T) {
	s := newSite(t, withHistory)
	b := s.signIn("supplier", "home-lab")
	const payouts = "/suppliers/home-lab/payouts"
	if a := b.get(payouts); strings.Contains(a.text, "Amount in USD") {
		t.Error("USD is offered before the operator has turned it on")
	}
	must(s.api.SetDollarPayouts(t.Context(), &joulev1.SetDollarPayoutsRequest{Key: "on", On: true}))
	b.get("/suppliers/home-lab").has(http.StatusOK, "can be sold for")
	b.get(payouts).has(http.StatusOK, "Amount in USD").has(http.StatusOK, "Amount in JOULE")
	refused := b.post(payouts, "currency", "USD", "amount", "12.34", "to", "my bank").has(http.StatusBadRequest, "can withdraw 0.00 USD now")
	if strings.Count(refused.text, `value="my bank"`) != 1 {
		t.Error("what was typed isn't kept in its own form")
	}
}
