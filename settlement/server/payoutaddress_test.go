package server_test

import (
	"log/slog"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/leader/payout"
)

func TestLeaderRequestsDuePayoutOnce(t *testing.T) {
	f := start(t)
	f.evidenced()
	_, err := f.api.SetPayoutAddress(t.Context(), &joulev1.SetPayoutAddressRequest{Key: "auto", Party: joulev1.Party_PARTY_SUPPLIER, Name: "lab",
		Currency: joulev1.Currency_CURRENCY_JOULE, To: "wallet", AutoFromNj: 1})
	f.ok(err)
	for range 2 {
		f.ok(payout.Requester{Node: f.node, Log: slog.Default()}.RequestDue(t.Context()))
	}
	open, err := f.api.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{OpenOnly: true})
	f.ok(err)
	funds, err := f.api.GetSupplierFunds(t.Context(), &joulev1.GetSupplierFundsRequest{Supplier: "lab"})
	f.ok(err)
	if w := open.Withdrawals; len(w) != 1 || w[0].To != "wallet" || funds.PayableNj != 0 || funds.RequestedNj != w[0].Amount {
		t.Errorf("got %v and %v", w, funds)
	}
}
