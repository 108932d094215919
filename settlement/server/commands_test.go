package server_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Bad input gets an error that names the field or the value, and changes
// nothing.
func TestBadInputChangesNothing(t *testing.T) {
	f := start(t)
	f.world()
	ctx := t.Context()
	usd, joule := joulev1.Currency_CURRENCY_USD, joulev1.Currency_CURRENCY_JOULE
	status := func() string {
		r, err := f.api.ListAccounts(ctx, &joulev1.ListAccountsRequest{})
		f.ok(err)
		return r.String()
	}
	before := status()
	for _, tc := range []struct {
		name string
		call func() error
		want joulev1.ErrorReason
		word string
	}{
		{"a negative deposit", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x1", Customer: "acme", Currency: usd, Amount: -1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "-1"},
		{"a deposit of nothing", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x2", Customer: "acme", Currency: usd, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "amount"},
		{"a deposit without a reference", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x3", Customer: "acme", Currency: usd, Amount: 1})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "ref"},
		{"a deposit to nobody", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x4", Customer: "nobody", Currency: usd, Amount: 1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, "nobody"},
		{"a deposit that overflows", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x5", Customer: "acme", Currency: usd, Amount: 1<<63 - 1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_OVERFLOW, ""},
		{"an unknown currency", func() error {
			_, err := f.api.Deposit(ctx, &joulev1.DepositRequest{Key: "x6", Customer: "acme", Currency: 7, Amount: 1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "7"},
		{"a command without a key", func() error {
			_, err := f.api.Mint(ctx, &joulev1.MintRequest{AmountNj: 1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "key"},
		{"more JOULE than the cap", func() error {
			_, err := f.api.Mint(ctx, &joulev1.MintRequest{Key: "x7", AmountNj: 9_000_000_000_000_000_000, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT, ""},
		{"a used key with another input", func() error {
			_, err := f.api.Mint(ctx, &joulev1.MintRequest{Key: "3", AmountNj: 5, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_CONFLICT, "3"},
		{"a rate of nothing", func() error {
			_, err := f.api.SetRate(ctx, &joulev1.SetRateRequest{Key: "x8"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "nusd_per_joule"},
		{"an offer of a host that is not there", func() error {
			_, err := f.api.SetOffer(ctx, &joulev1.SetOfferRequest{Key: "x9", Host: "h9", Prices: &joulev1.Prices{}})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, "h9"},
		{"a negative price", func() error {
			_, err := f.api.SetOffer(ctx, &joulev1.SetOfferRequest{Key: "x10", Host: "h1", Prices: &joulev1.Prices{CpuNusdPerHour: -5}})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "-5"},
		{"a withdrawal beyond the balance", func() error {
			_, err := f.api.Withdraw(ctx, &joulev1.WithdrawRequest{Key: "x11", Party: joulev1.Party_PARTY_SUPPLIER, Name: "lab", Currency: joule, Amount: 1, Ref: "r"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT, "lab"},
		{"a host of an unknown class", func() error {
			_, err := f.api.EnrollHost(ctx, &joulev1.EnrollHostRequest{Key: "x12", Name: "h3", Supplier: "lab", Class: "cloud", PublicKey: make([]byte, 32)})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "cloud"},
		{"a host with half a key", func() error {
			_, err := f.api.EnrollHost(ctx, &joulev1.EnrollHostRequest{Key: "x13", Name: "h3", Supplier: "lab", Class: "crowd", PublicKey: make([]byte, 16)})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "public_key"},
		{"a lease that is not there", func() error {
			_, err := f.api.CloseLease(ctx, &joulev1.CloseLeaseRequest{Key: "x14", LeaseId: 77})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, "77"},
		{"a bill of nobody", func() error {
			_, err := f.api.GetBill(ctx, &joulev1.GetBillRequest{Customer: "nobody"})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, "nobody"},
		{"a page that is too large", func() error {
			_, err := f.api.ListLeases(ctx, &joulev1.ListLeasesRequest{PageSize: 1 << 30})
			return err
		}, joulev1.ErrorReason_ERROR_REASON_INVALID, "page_size"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			err := tc.call()
			if reason(err) != tc.want || !strings.Contains(err.Error(), tc.word) {
				t.Errorf("got %v (%v), want %v with %q", err, reason(err), tc.want, tc.word)
			}
			if got := status(); got != before {
				t.Errorf("the accounts changed:\n%s\nwere\n%s", got, before)
			}
		})
	}
}

// Rule M7: the same key with the same input returns the first result.
func TestRepeatedCommandMovesMoneyOnce(t *testing.T) {
	f := start(t)
	f.world()
	req := &joulev1.DepositRequest{Key: "again", Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 7, Ref: "r"}
	first, err := f.api.Deposit(t.Context(), req)
	f.ok(err)
	second, err := f.api.Deposit(t.Context(), req)
	f.ok(err)
	if first.Balance != second.Balance {
		t.Errorf("got balances %d and %d, want the same", first.Balance, second.Balance)
	}
}

// An outgoing payment that is booked again with a key of its own, as by typing
// the command again, takes no money.
func TestPayoutIsBookedOnce(t *testing.T) {
	f := start(t)
	f.world()
	customer, usd := joulev1.Party_PARTY_CUSTOMER, joulev1.Currency_CURRENCY_USD
	record := func(key string) error {
		_, err := f.api.Withdraw(t.Context(), &joulev1.WithdrawRequest{Key: key, Party: customer, Name: "acme", Currency: usd, Amount: 1_000_000_000, Ref: "wire_1"})
		return err
	}
	f.ok(record("w1"))
	if err := record("w2"); reason(err) != joulev1.ErrorReason_ERROR_REASON_EXISTS {
		t.Errorf("recorded again: got %v", err)
	}
	r, err := f.api.RequestWithdrawal(t.Context(), &joulev1.RequestWithdrawalRequest{Key: "w3", Party: customer, Name: "acme", Currency: usd, Amount: 1_000_000_000, To: "iban"})
	f.ok(err)
	_, err = f.api.ConfirmWithdrawal(t.Context(), &joulev1.ConfirmWithdrawalRequest{Key: "w4", WithdrawalId: r.Withdrawal.Id, Ref: "wire_1"})
	if reason(err) != joulev1.ErrorReason_ERROR_REASON_EXISTS {
		t.Errorf("confirmed with a payment that was recorded: got %v", err)
	}
	a, err := f.api.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{Name: "withdrawing"})
	f.ok(err)
	if a.Accounts[0].Balance != 1_000_000_000 {
		t.Errorf("got %v, want the second payment still to be made", a.Accounts)
	}
}

// What was acknowledged is there after a restart, to the digest.
func TestRestart(t *testing.T) {
	f := start(t)
	f.world()
	lease := f.openLease()
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	b := s.batch(record(lease.LeaseId, 1, 100))
	s.send(b, s.sign(b))
	read := func() (string, string) {
		bill, err := f.api.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme"})
		f.ok(err)
		st, err := f.api.GetStatus(t.Context(), &joulev1.GetStatusRequest{})
		f.ok(err)
		return st.Digest, bill.String()
	}
	digest, bill := read()
	for _, snapshot := range []bool{false, true} {
		if snapshot {
			f.ok(f.node.Store().TakeSnapshot(t.Context()))
		}
		f.close()
		f.open()
		gotDigest, gotBill := read()
		if gotDigest != digest || gotBill != bill {
			t.Errorf("after a restart (snapshot %v): got %s\n%s\nwant %s\n%s", snapshot, gotDigest, gotBill, digest, bill)
		}
	}
}

// A correction names an entry about its lease, and no other.
func TestCorrectionOfItsOwnLease(t *testing.T) {
	f := start(t)
	f.evidenced() // lease 1 with a charge
	ids := f.openLeases(1)
	entries := func(lease uint64) map[uint64]bool {
		r, err := f.api.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease})
		f.ok(err)
		out := map[uint64]bool{}
		for _, e := range r.Entries {
			out[e.Seq] = true
		}
		return out
	}
	mine, others := entries(1), entries(ids[0])
	st, err := f.api.GetStatus(t.Context(), &joulev1.GetStatusRequest{})
	f.ok(err)
	taken := 0
	for entry := uint64(0); entry <= st.Entries+1; entry++ {
		if entry > st.Entries {
			entry = 1 << 40 // the corrections have made some more
		}
		_, err := f.api.CorrectLease(t.Context(), &joulev1.CorrectLeaseRequest{Key: fmt.Sprint("c", entry), LeaseId: 1, Entry: entry, Why: "w", Legs: []*joulev1.CorrectionLeg{
			{From: joulev1.Party_PARTY_CUSTOMER, To: joulev1.Party_PARTY_TREASURY, Currency: joulev1.Currency_CURRENCY_USD, Amount: 1}}})
		want := joulev1.ErrorReason_ERROR_REASON_INVALID
		switch {
		case mine[entry]:
			want = joulev1.ErrorReason_ERROR_REASON_UNSPECIFIED
			taken++
		case entry == 0 || entry > st.Entries:
			want = joulev1.ErrorReason_ERROR_REASON_NOT_FOUND
		}
		if mine[entry] && others[entry] || reason(err) != want {
			t.Errorf("entry %d, about lease 1: %v, the other: %v: got %v, want %v", entry, mine[entry], others[entry], err, want)
		}
	}
	if taken < 3 || len(others) == 0 {
		t.Errorf("%d entries are about lease 1, %d about the other", taken, len(others))
	}
}

// While no stake is required a fine would be nothing and use its evidence up:
// it is refused with what to do, and works once that is done.
func TestNoFineWithoutAStakePolicy(t *testing.T) {
	f := start(t)
	f.evidenced()
	tokens := f.withTokens()
	by := procedures(t)
	call := func(who, name string, req proto.Message) error {
		procedure := "/joule.v1.SettlementService/" + name
		_, err := f.call(procedure, by[procedure], req, tokens[who])
		return err
	}
	breach := &joulev1.FineCase{Supplier: "lab", Reason: "breach", Evidence: []*joulev1.Evidence{{Entry: 3}}}
	f.ok(call("alice", "ProposeFine", &joulev1.ProposeFineRequest{Key: "p", Case: breach, Why: "sold the disks"}))
	issue := func(key string) error {
		return call("alice", "IssueFine", &joulev1.IssueFineRequest{Key: key, Case: &joulev1.FineCase{LeaseId: 1, Reason: "equivocation", Evidence: []*joulev1.Evidence{f.offence}}})
	}
	approve := func(key string) error {
		return call("bob", "ApproveFine", &joulev1.ApproveFineRequest{Key: key, FineId: 1})
	}
	for what, fine := range map[string]func(string) error{"issued": issue, "approved": approve} {
		if err := fine(what); reason(err) != joulev1.ErrorReason_ERROR_REASON_NOT_FINABLE || !strings.Contains(err.Error(), "joule policy stake") {
			t.Errorf("%s: got %v, want the advice to require stake", what, err)
		}
	}
	f.ok(call("alice", "SetStakePolicy", &joulev1.SetStakePolicyRequest{Key: "s", Policy: &joulev1.StakePolicy{BasePerHostNj: 1000, UnbondMs: 86_400_000}}))
	f.ok(issue("issued"))
	f.ok(approve("approved"))
	// The same call again is the same, whatever is required by then.
	f.ok(call("alice", "SetStakePolicy", &joulev1.SetStakePolicyRequest{Key: "n", Policy: &joulev1.StakePolicy{UnbondMs: 86_400_000}}))
	f.ok(issue("issued"))
	f.ok(approve("approved"))
}

// A deposit that went to the wrong customer is moved to the right one; both see
// it in their statements, and neither whose it was or is.
func TestCorrectDeposit(t *testing.T) {
	f := start(t)
	f.evidenced()
	ctx, usd := t.Context(), joulev1.Currency_CURRENCY_USD
	_, err := f.api.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: "c", Name: "globex", Namespace: "globex"})
	f.ok(err)
	correct := func(key, customer string, entry uint64) (*joulev1.Correction, error) {
		r, err := f.api.CorrectDeposit(ctx, &joulev1.CorrectDepositRequest{Key: key, Customer: customer, Entry: entry, ToCustomer: "globex", Why: "typed"})
		return r.GetCorrection(), err
	}
	st, err := f.api.GetStatus(ctx, &joulev1.GetStatusRequest{})
	f.ok(err)
	for entry := range st.Entries + 2 {
		if _, err := correct(fmt.Sprint("e", entry), "acme", entry); entry != f.depositEntry && reason(err) != joulev1.ErrorReason_ERROR_REASON_INVALID {
			t.Errorf("entry %d, which is no deposit: got %v", entry, err)
		}
	}
	if _, err := correct("x", "globex", f.depositEntry); reason(err) != joulev1.ErrorReason_ERROR_REASON_INVALID {
		t.Errorf("another's deposit: got %v", err)
	}
	c, err := correct(fmt.Sprint("e", f.depositEntry), "acme", f.depositEntry) // the same call again
	f.ok(err)
	// Nor is what the correction took back out.
	st, err = f.api.GetStatus(ctx, &joulev1.GetStatusRequest{})
	f.ok(err)
	for entry := f.depositEntry + 1; entry <= st.Entries; entry++ {
		if _, err := correct(fmt.Sprint("out", entry), "acme", entry); reason(err) != joulev1.ErrorReason_ERROR_REASON_INVALID {
			t.Errorf("entry %d after the correction: got %v", entry, err)
		}
	}
	moved := c.Deposit
	if moved.FromCustomer != "acme" || moved.ToCustomer != "globex" || moved.Currency != usd || moved.Amount <= 0 || c.Entry != f.depositEntry || c.Operator == "" {
		t.Errorf("got %v", c)
	}
	for _, customer := range []string{"acme", "globex"} {
		r, err := f.api.GetStatement(ctx, &joulev1.GetStatementRequest{Account: "customer/" + customer, Currency: usd})
		f.ok(err)
		last := r.Entries[len(r.Entries)-1]
		if last.Reason != "correct" || last.Ref != "correction/1" || last.Amount != moved.Amount || last.Debit != "external" && last.Credit != "external" {
			t.Errorf("the last of %s's statement: got %v", customer, last)
		}
	}
	list, err := f.api.ListCorrections(ctx, &joulev1.ListCorrectionsRequest{})
	f.ok(err)
	if len(list.Corrections) != 1 || !proto.Equal(list.Corrections[0], c) {
		t.Errorf("got %v, want %v", list.Corrections, c)
	}
}

func TestRefusedPaymentIsTriedAnew(t *testing.T) {
	f := start(t)
	pay := &joulev1.DepositRequest{Key: "evt_1", Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 10, Ref: "pay_1"}
	if _, err := f.api.Deposit(t.Context(), pay); reason(err) != joulev1.ErrorReason_ERROR_REASON_NOT_FOUND {
		t.Fatalf("before its customer is there: got %v", err)
	}
	_, err := f.api.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: "c", Name: "acme", Namespace: "acme"})
	f.ok(err)
	for range 2 {
		if r, err := f.api.Deposit(t.Context(), pay); err != nil || r.Balance != 10 {
			t.Errorf("got %v, %v, want it booked once", r, err)
		}
	}
}
