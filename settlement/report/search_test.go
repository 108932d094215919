package report_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// paid has payments of every kind, some in the file and some in the batch.
func paid(t *testing.T) *world {
	w := newWorld(t)
	w.open("acme", "old-web", "h1", "0A1B2C3D-0001")
	w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 7, To: "iban"})
	testkit.NoError(t, w.index.Write(t.Context()))
	w.now = w.now.AddDate(0, 0, 1)
	w.open("acme", "Web", "h1", "0a1b2c3d-0002")
	w.open("acme", "old-web", "h1", "other")
	w.do(&ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "out"}, &ledger.BuyStake{Supplier: "west", Paid: 9, Ref: "card"},
		&ledger.Bond{Supplier: "west", Amount: 3, From: ledger.BondDeposit, Ref: "chain"},
		&ledger.CorrectDeposit{Entry: 1, Customer: "acme", Currency: ledger.USD, Deposited: 5, To: "globex", Operator: "ann", Why: "typed"},
		&ledger.GrantAccess{Name: "webmaster", Role: ledger.RoleAuditor, Credentials: ledger.Credentials{TokenHash: [32]byte{1}}})
	return w
}

func TestPayments(t *testing.T) {
	w := paid(t)
	for want, r := range map[string]*joulev1.ListPaymentsRequest{
		"deposit -5 correction/1, payout 7 out, deposit 500000000000000 PAY-acme": {Customer: "acme"},
		"stake 3 chain, stake 9 card":                {Supplier: "west"},
		"payout 7 out, payout 1000000000000000 sold": {Kind: "payout"},
		"deposit 5 correction/1":                     {Customer: "globex", FirstDay: "2026-10-21"},
		"deposit 500000000000000 PAY-globex":         {Customer: "globex", LastDay: "2026-10-20"},
	} {
		var got []string
		for more := true; more; {
			r.Limit = 1
			page, err := w.api.ListPayments(t.Context(), r)
			testkit.NoError(t, err)
			p := page.Payments[0]
			got, r.BeforeEntry, more = append(got, fmt.Sprint(p.Kind, " ", p.Amount, " ", p.Ref)), p.Entry, page.More
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%v: got %q, want %s", r, got, want)
		}
	}
}

func TestSearch(t *testing.T) {
	w := paid(t)
	for text, want := range map[string]string{
		" WEB\n": "Job Web, Job old-web, Person webmaster", "lob": "Customer globex", "home": "Supplier home",
		"1": "Lease L1, Withdrawal 1, Host h1", "l2": "Lease L2", "withdrawal/1": "Withdrawal 1", "pay-a": "Payment PAY-acme",
		"0a1b2c3d": "Lease L2, Lease L1", "0a1b2c3d-0001": "Lease L1", "": "", "99999999999999999999": "",
	} {
		found, err := w.api.Search(t.Context(), &joulev1.SearchRequest{Text: text})
		testkit.NoError(t, err)
		var got []string
		for _, hit := range found.Hits {
			got = append(got, hit.Title)
		}
		if strings.Join(got, ", ") != want || found.More {
			t.Errorf("%q: got %q, more %v, want %s", text, got, found.More, want)
		}
	}
	for i := range 60 {
		w.open("acme", fmt.Sprint(i, "-west"), "h1", fmt.Sprint(i))
	}
	found, err := w.api.Search(t.Context(), &joulev1.SearchRequest{Text: "west"})
	if testkit.NoError(t, err); len(found.Hits) != 50 || !found.More || found.Hits[0].Title != "Supplier west" {
		t.Errorf("got %v, want the exact match first of 50", found)
	}
}
