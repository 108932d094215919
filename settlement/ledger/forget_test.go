package ledger_test

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

const oneDay = 86_400_000

func forgetBench(t *testing.T, payIn ledger.Currency) *bench {
	b := newBench(t, payIn, ledger.Prices{Base: 36 * usd / 10}) // a thousandth of a USD a second
	b.must(&ledger.SecondRevision{})
	b.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"})
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 100 * joule, Ref: "sold"})
	b.must(&ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: payIn, Amount: 100 * usd, Ref: "card"}})
	return b
}

// forgetAfter runs a round after some days. Before each step, a restored ledger must do the same.
func (b *bench) forgetAfter(days int) (entries []ledger.Entry) {
	b.t.Helper()
	b.now += ledger.Time(days * oneDay)
	for due := true; due; {
		restored, env := throughSnapshot(b.t, b.l), &ledger.Envelope{Command: &ledger.Forget{}}
		restored.Apply(b.now, env)
		b.l.TakeEntries()
		b.l.Apply(b.now, env)
		entries = append(entries, b.l.TakeEntries()...)
		if err := b.l.Verify(); err != nil || !bytes.Equal(snapshotBytes(b.t, restored), snapshotBytes(b.t, b.l)) {
			b.t.Fatalf("a restored ledger forgets differently: %v", err)
		}
		at, _ := b.l.ForgetDue()
		due = at <= b.now
	}
	return entries
}

func (b *bench) runFor(alloc string, ms uint64, change ...func(*ledger.OpenLease)) ledger.LeaseID {
	id := b.open(alloc, change...)
	b.now += ledger.Time(ms)
	b.wall(id, ms, true)
	return id
}

func (b *bench) wantForgotten(id ledger.LeaseID, want bool) {
	b.t.Helper()
	if _, kept := b.l.Lease(id); b.l.Forgotten(id) != want || kept == want {
		b.t.Errorf("lease %d: forgotten is %v, want %v", id, b.l.Forgotten(id), want)
	}
}

func TestM17_BudgetsDoNotRefill(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	capped := func(c *ledger.OpenLease) { c.Job, c.Budget = "capped", usd/10 }
	free, spent := b.runFor("a", 1000, func(c *ledger.OpenLease) { c.Job = "free" }), b.runFor("b", 95_000, capped)
	b.forgetAfter(34)
	b.wantForgotten(spent, false)
	b.forgetAfter(2)
	b.wantForgotten(free, true)
	b.wantForgotten(spent, true)
	b.l = throughSnapshot(t, b.l)
	b.refused(openCommand("c", capped), ledger.CodeInsufficient)
	want := ledger.Job{Charged: 95 * usd / 1000, Leases: 1, Budget: usd / 10}
	if got, _ := b.l.JobByName(1, "capped"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if _, kept := b.l.JobByName(1, "free"); kept {
		t.Error("a job without a budget is kept")
	}
	b.open("d") // its job takes the free number
	throughSnapshot(t, b.l)
}

func TestM17_ALateRecordIsNotPaid(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	id := b.runFor("a", 1000)
	b.forgetAfter(36)
	before := b.balances()
	got := b.usage(sealed(ledger.Record{Lease: id, Seq: 9, Epoch: 7, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: 1e9}}))
	if got.Status != ledger.RecordLeaseClosed || got.Stop == ledger.CloseNone || !bytes.Equal(before, b.balances()) {
		t.Errorf("got %+v, want a closed lease, a stop and no payment", got)
	}
	b.refused(&ledger.TopUpLease{Lease: id, Slices: 1}, ledger.CodeClosed)
}

func TestM17_WhatIsUnsettledStays(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	running, cheated, accused := b.open("a"), b.runFor("b", 1000), b.runFor("c", 1000)
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: b.balance("treasury", ledger.JOULE), Ref: "all"})
	unpaid := b.runFor("d", 1000)
	b.forgetAfter(34)
	b.usage(sealed(ledger.Record{Lease: cheated, Seq: 1, Epoch: 1, Known: ledger.KnownAll})) // an equivocation on the last day
	b.must(&ledger.ProposeFine{Operator: "ann", Why: "w",
		FineCase: ledger.FineCase{Lease: accused, Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: b.l.EntryCount()}}}})
	b.forgetAfter(3)
	for _, id := range []ledger.LeaseID{running, cheated, accused, unpaid} {
		b.wantForgotten(id, false)
	}
	b.must(&ledger.ApproveFine{Fine: 1, Operator: "bob"})
	b.must(&ledger.Mint{Amount: 1000 * joule, Ref: "more"})
	b.now += 40 * oneDay
	b.must(&ledger.Tick{})
	b.forgetAfter(0)
	b.wantForgotten(running, false)
	for _, id := range []ledger.LeaseID{cheated, accused, unpaid} {
		b.wantForgotten(id, true)
	}
}

func TestM17_ADeviceKeepsItsOwner(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	gpu := func(c *ledger.OpenLease) { c.Resources.GPUs, c.Devices = 1, []string{"GPU-a"} }
	first := b.open("a", gpu)
	second := b.runFor("b", 1000, gpu)
	b.wall(first, 1000, true)
	b.must(&ledger.CreateSupplier{Name: "thief"})
	b.must(&ledger.EnrollHost{Name: "other", Supplier: "thief", Class: ledger.ClassCrowd, PublicKey: [32]byte{2}})
	b.must(&ledger.SetOffer{Host: "other", Prices: ledger.Prices{Base: usd}})
	b.forgetAfter(36)
	b.wantForgotten(second, true)
	b.l = throughSnapshot(t, b.l)
	b.refused(openCommand("c", gpu, func(c *ledger.OpenLease) { c.Host = "other" }), ledger.CodeForbidden)
	b.open("d", gpu)
}

func TestM17_AnUnpaidCostInJouleIsJournalled(t *testing.T) {
	b := forgetBench(t, ledger.JOULE)
	b.runFor("a", 1000)
	short := b.lease(b.runFor("b", 6_000_000)) // costs more than the customer has
	entries := b.forgetAfter(36)
	want := &ledger.LeaseForgotten{Lease: short.ID, Charged: short.ChargedNUSD, LastRate: 1}
	if short.ChargedNUSD == short.CostNUSD || len(entries) != 1 || !reflect.DeepEqual(entries[0].Fact, want) {
		t.Errorf("got %+v, want only %+v", entries, want)
	}
}

// Keys from before the first Forget are sorted in several steps, and only the servers' own expire.
func TestM7_PeoplesKeysAndReferencesOutliveForgetting(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	give := func(key string, cmd ledger.Command) ledger.Result {
		return b.l.Apply(b.now, &ledger.Envelope{Key: key, Command: cmd})
	}
	payOut := func(ref string) {
		b.must(&ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, Ref: ref}})
	}
	request := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, To: "iban"}
	order, rate := &ledger.Order{By: "ann", Role: ledger.RoleOperator, Command: request}, &ledger.ProposeRate{NUSDPerJoule: 50_000_000}
	give("unnamed", request)
	payOut("first")
	for i := range 5000 {
		give(fmt.Sprint("rate ", i), rate)
	}
	payOut("second")
	b.forgetAfter(2)
	payOut("third")
	give("named", order)
	newest := give("today", rate)
	b.forgetAfter(1)
	if again := give("today", rate); again.ID != newest.ID || b.l.KeyUsed("rate 1") {
		t.Errorf("after a day: got rate %d, want %d; an old key is used: %v", again.ID, newest.ID, b.l.KeyUsed("rate 1"))
	}
	b.forgetAfter(400)
	payouts := slices.Collect(b.l.Payouts(0))
	b.l = throughSnapshot(t, b.l)
	if got := slices.Collect(b.l.Payouts(0)); len(got) != 3 || !slices.Equal(got, payouts) {
		t.Errorf("restored payouts: got %v, want %v", got, payouts)
	}
	if give("unnamed", request).ID != 1 || give("named", order).ID != 2 || b.l.WithdrawalCount() != 2 || b.l.KeyUsed("today") {
		t.Errorf("got %d withdrawals, want 2; a rate's key is used: %v", b.l.WithdrawalCount(), b.l.KeyUsed("today"))
	}
	b.refused(&ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100 * usd, Ref: "card"}}, ledger.CodeExists)
	if _, forgotten := b.l.EntryOfRate(1); !forgotten || b.l.RateCount() != 5002 {
		t.Errorf("the first of %d rates is kept", b.l.RateCount())
	}
}

// Whole pages go, around leases that stay and numbers that a recovery has skipped.
func TestM17_ManyLeasesAroundARecovery(t *testing.T) {
	b := forgetBench(t, ledger.USD)
	var open []ledger.LeaseID
	for i := range 1500 {
		own := func(c *ledger.OpenLease) { c.Job = fmt.Sprint("job/", i) }
		switch i {
		case 400:
			b.runFor("member", 10, own, func(c *ledger.OpenLease) { c.Slots = 1 })
		case 700:
			b.must(&ledger.StartRecovery{Server: "s1", Since: b.now, At: b.now})
		case 3, 1100:
			open = append(open, b.open(fmt.Sprint(i), own))
		default:
			b.runFor(fmt.Sprint(i), 10, own)
		}
	}
	b.forgetAfter(36)
	if b.l.LeasesKept() != 2 || b.l.Forgotten(1000) || len(b.l.JobsUnder(1, "job")) != 2+1 {
		t.Errorf("got %d leases and the jobs %q", b.l.LeasesKept(), b.l.JobsUnder(1, "job"))
	}
	for _, id := range open {
		b.wall(id, 1000, true)
	}
	b.runFor("new", 10)
	b.forgetAfter(36)
	if b.l.LeasesKept() != 0 || b.l.LastForgotten() != b.l.LeaseCount() {
		t.Errorf("got %d leases, want none", b.l.LeasesKept())
	}
}
