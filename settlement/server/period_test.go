package server_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/wire"
)

// A period's bill is what was charged in it, whenever its leases were opened, and
// stays so; the bills of all periods are the whole. A refund is on the bill of the
// period in which it was made.
func TestBillsOfPeriods(t *testing.T) {
	f := start(t)
	f.world()
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	lease := f.openLease().LeaseId
	var last ledger.Record
	use := func(seq, ms uint64) {
		r := record(lease, seq, ms)
		if seq > 1 {
			r = chained(last, r)
		}
		last = r
		b := s.batch(r)
		s.send(b, s.sign(b))
	}
	now := func() int64 { time.Sleep(5 * time.Millisecond); return time.Now().UnixMilli() }
	bill := func(from, to int64) *joulev1.GetBillResponse {
		r, err := f.api.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme", FromUnixMs: from, ToUnixMs: to})
		f.ok(err)
		if r.ChargedNusd > r.Proof.RecomputedNusd {
			t.Errorf("%d to %d: charged %d, recomputed %d", from, to, r.ChargedNusd, r.Proof.RecomputedNusd)
		}
		return r
	}
	time.Sleep(60 * time.Millisecond) // that the records claim
	use(1, 20)
	first := now()
	use(2, 50)
	second := now()
	explained, err := f.api.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease})
	f.ok(err)
	var entry uint64
	for _, e := range explained.Entries {
		if e.Reason == "charge" {
			entry = e.Seq
		}
	}
	refund := &joulev1.CorrectLeaseRequest{Key: "r1", LeaseId: lease, Entry: entry, Why: "slow", Legs: []*joulev1.CorrectionLeg{
		{From: joulev1.Party_PARTY_TREASURY, To: joulev1.Party_PARTY_CUSTOMER, Currency: joulev1.Currency_CURRENCY_USD, Amount: 700}}}
	_, err = f.api.CorrectLease(t.Context(), refund)
	f.ok(err)

	for _, tt := range []struct {
		name              string
		from, to          int64
		charged, refunded int64 // at 100 nUSD a ms
		wall              uint64
	}{
		{"all", 0, 0, 5000, 700, 50},
		{"the first period", 0, first, 2000, 0, 20},
		{"the second", first, second, 3000, 0, 30},
		{"the last, with the refund alone", second, 0, 0, 700, 0},
	} {
		r := bill(tt.from, tt.to)
		if len(r.Leases) != 1 || r.ChargedNusd != tt.charged || r.RefundedNusd != tt.refunded || r.Leases[0].Billed.WallMs != tt.wall {
			t.Errorf("%s: got %v, want %d charged, %d refunded, %d ms", tt.name, r, tt.charged, tt.refunded, tt.wall)
		}
	}
	if r := bill(now(), 0); len(r.Leases) != 0 {
		t.Errorf("a period without anything: got %v", r)
	}
	before := bill(0, first)
	use(3, 55)
	if after := bill(0, first); after.Proof.Digest != before.Proof.Digest || after.ChargedNusd != before.ChargedNusd || after.Leases[0].LastSeq != 1 {
		t.Errorf("a closed period's bill changed from %v to %v", before, after)
	}
	refund.Key = "r2"
	if _, err := f.api.CorrectLease(t.Context(), refund); reason(err) != joulev1.ErrorReason_ERROR_REASON_EXISTS {
		t.Errorf("the same refund with another key: got %v", err)
	}
}

// The runs of a parameterized job are one job for its bill and its budget, and keep
// their names.
func TestRunsOfOneJob(t *testing.T) {
	f := start(t)
	f.world()
	open := func(n int) (*joulev1.OpenLeaseResponse, error) {
		alloc := fmt.Sprint("run-", n)
		f.allocs.mu.Lock()
		f.allocs.tasks[alloc] = &nomad.Task{Namespace: "acme", Job: fmt.Sprintf("etl/dispatch-%d-x", n), Parent: "etl", Group: "g", Name: "main",
			Host: "h1", MilliCores: 2000, MemoryMiB: 64, BudgetNUSD: 2_500_000} // of at least 1,000,000 for each run
		f.allocs.mu.Unlock()
		return f.hosts().OpenLease(t.Context(), &joulev1.OpenLeaseRequest{
			Auth:    signed(f.key, "h1", "OpenLease", wire.OpenLeaseBody(alloc, "main", "i"), time.Now()),
			AllocId: alloc, Task: "main", Invocation: "i"})
	}
	for n := range 2 {
		_, err := open(n)
		f.ok(err)
	}
	if _, err := open(3); reason(err) != joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT || !strings.Contains(err.Error(), `job "etl"`) || !strings.Contains(err.Error(), "budget") {
		t.Errorf("a third run beyond the budget: got %v", err)
	}
	for job, want := range map[string]int{"etl": 2, "etl/dispatch-1-x": 1, "et": 0} {
		r, err := f.api.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme", Job: job})
		f.ok(err)
		if len(r.Leases) != want {
			t.Errorf("bill of %s: got %d leases, want %d", job, len(r.Leases), want)
		}
		for _, l := range r.Leases {
			if !strings.HasPrefix(l.Job, "etl/dispatch-") || l.Group != "g" {
				t.Errorf("got job %q, group %q", l.Job, l.Group)
			}
		}
	}
	for _, job := range []string{"etl", "etl/dispatch-1-x"} {
		b, err := f.api.GetBudget(t.Context(), &joulev1.GetBudgetRequest{Customer: "acme", Job: job})
		f.ok(err)
		if b.Job != "etl" || b.Leases != 2 || b.HeldNusd < 2_000_000 || b.HeldNusd+b.LeftNusd != 2_500_000 {
			t.Errorf("budget of %s: got %v", job, b)
		}
	}
}

// What a supplier has earned and not got is shown, and why.
func TestOwedPay(t *testing.T) {
	f := start(t)
	f.world()
	// The treasury is emptied: what is earned waits.
	_, err := f.api.Withdraw(t.Context(), &joulev1.WithdrawRequest{Key: "w", Party: joulev1.Party_PARTY_TREASURY, Currency: joulev1.Currency_CURRENCY_JOULE,
		Amount: 1_000_000_000_000, Ref: "sold"})
	f.ok(err)
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	lease := f.openLease().LeaseId
	time.Sleep(30 * time.Millisecond)
	b := s.batch(record(lease, 1, 20))
	s.send(b, s.sign(b))
	check := func(owed int64, waits string) {
		t.Helper()
		sup, err := f.api.GetSupplier(t.Context(), &joulev1.GetSupplierRequest{Supplier: "lab"})
		f.ok(err)
		st, err := f.api.GetStatement(t.Context(), &joulev1.GetStatementRequest{Account: "lab", Currency: joulev1.Currency_CURRENCY_JOULE})
		f.ok(err)
		acc, err := f.api.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{Name: "supplier/lab"})
		f.ok(err)
		if sup.OwedNusd != owed || sup.OwedWaitsFor != waits || st.OwedWaitsFor != waits || st.Accounts[0].OwedNusd != owed || acc.Accounts[0].OwedNusd != owed {
			t.Errorf("want %d waiting for %q: got %v, %v, %v", owed, waits, sup, st.Accounts, acc)
		}
	}
	check(2000, "treasury")
	_, err = f.api.Mint(t.Context(), &joulev1.MintRequest{Key: "m", AmountNj: 1_000_000_000, Ref: "more"})
	f.ok(err)
	check(0, "")

	list, err := f.api.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{})
	f.ok(err)
	if len(list.Withdrawals) != 0 || len(list.Recorded) != 1 || list.Recorded[0].Ref != "sold" || list.Recorded[0].Account != "treasury" {
		t.Errorf("recorded payments: got %v", list)
	}
	if list, err = f.api.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{Account: "lab"}); err != nil || len(list.Recorded) != 0 {
		t.Errorf("of another account: got %v, %v", list, err)
	}
}

// A misspelt field is refused by its name, not ignored.
func TestUnknownFieldsAreRefused(t *testing.T) {
	f := start(t)
	f.world()
	for body, want := range map[string]struct {
		status int
		text   string
	}{
		`{"customer":"acme","to_unixms":"1"}`:            {http.StatusBadRequest, "to_unixms"},
		`{"customer":"acme","to_unix_ms":"1"}`:           {http.StatusOK, ""},
		`{"customer":"acme","toUnixMs":"1"}`:             {http.StatusOK, ""},
		`{"customer":"acme","from":{"day":"yesterday"}}`: {http.StatusBadRequest, "from"},
	} {
		r, err := http.Post(f.url+"/joule.v1.SettlementService/GetBill", "application/json", strings.NewReader(body))
		f.ok(err)
		answer, err := io.ReadAll(r.Body)
		f.ok(err)
		f.ok(r.Body.Close())
		if r.StatusCode != want.status || !strings.Contains(string(answer), want.text) {
			t.Errorf("%s: got %d %s, want %d with %q", body, r.StatusCode, answer, want.status, want.text)
		}
	}
}

// A task whose job has used its budget up is stopped for that, not for its
// customer's funds.
func TestStopForTheBudget(t *testing.T) {
	for _, tt := range []struct {
		budget int64 // the smallest hold is 1,000,000
		left   int64 // of the customer's balance
		want   joulev1.StopReason
	}{{1_000_000, 1_000_000_000, joulev1.StopReason_STOP_REASON_BUDGET}, {0, 1_000_000, joulev1.StopReason_STOP_REASON_FUNDS}} {
		f := start(t)
		f.world()
		_, err := f.api.Withdraw(t.Context(), &joulev1.WithdrawRequest{Key: "w", Party: joulev1.Party_PARTY_CUSTOMER, Name: "acme",
			Currency: joulev1.Currency_CURRENCY_USD, Amount: 5_000_000_000 - tt.left, Ref: "back"})
		f.ok(err)
		f.allocs.tasks["a1"].BudgetNUSD = tt.budget
		s, err := f.connect("h1", "crowd", f.key)
		f.ok(err)
		lease := f.openLease().LeaseId
		time.Sleep(30 * time.Millisecond)
		b := s.batch(record(lease, 1, 20))
		s.send(b, s.sign(b))
		m, err := s.stream.Receive()
		f.ok(err)
		if c := m.GetLeaseCommand(); c.GetLeaseId() != lease || c.GetStop() != tt.want {
			t.Errorf("budget %d: got %v, want %v", tt.budget, m, tt.want)
		}
	}
}
