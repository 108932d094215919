package dashboard_test

import (
	"net/http"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/daemon"
)

func TestPagesShowTheCashiersWork(t *testing.T) {
	s := newSite(t, func(cfg *daemon.Config) { cfg.AddMoneyURL = "https://pay.example.com/pay?customer={customer}" })
	b, ctx, usd := s.signIn("operator", ""), t.Context(), joulev1.Currency_CURRENCY_USD
	must(s.api.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: "1", Name: "c", Namespace: "c"}))
	must(s.api.Deposit(ctx, &joulev1.DepositRequest{Key: "2", Customer: "c", Currency: usd, Amount: 50e9, Ref: "pi_1"}))
	must(s.api.RequestWithdrawal(ctx, &joulev1.RequestWithdrawalRequest{Key: "3", Party: joulev1.Party_PARTY_CUSTOMER, Name: "c", Currency: usd, Amount: 40e9, To: "bank"}))
	must(s.api.StartPayout(ctx, &joulev1.StartPayoutRequest{Key: "4", WithdrawalId: 1, Currency: usd, Amount: 40e9, To: "bank"}))
	must(s.api.ReversePayment(ctx, &joulev1.ReversePaymentRequest{Key: "5", Customer: "c", AmountNusd: 33e9, Ref: "du_1", Why: "disputed",
		Deposits: []*joulev1.ReversedDeposit{{Ref: "pi_1", AmountNusd: 50e9}}}))
	b.get("/customers/c").has(http.StatusOK, `/pay?customer=c">Add money`).has(http.StatusOK, "23.00").has(http.StatusOK, "<code>joule pay c</code>")
	if a := s.signIn("auditor", "").get("/customers/c/bills"); strings.Contains(a.text, "Add money") {
		t.Error("an auditor is asked for money")
	}
	if a := b.get("/").has(http.StatusOK, "Overview"); strings.Contains(a.text, "joule withdraw claim") {
		t.Error("the operator is told to pay what the cashier is paying")
	}
	b.get("/customers/c/bills").has(http.StatusOK, "deposit taken back<td>du_1")
	if a := b.get("/withdrawals/1").has(http.StatusOK, "paying this automatically"); strings.Contains(a.text, "Book it as paid") {
		t.Error("the page offers what the ledger refuses")
	}
}
