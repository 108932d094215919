package ledger_test

import (
	"math"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func (b *bench) hostRecord(id ledger.HostID) *ledger.HostRecord {
	r, _ := throughSnapshot(b.t, b.l).HostRecord(id)
	return &r
}

func TestH1_AHostIsCappedByItsBestResult(t *testing.T) {
	b := staked(t)
	if cores, memory := b.hostRecord(1).Cap(); cores != math.MaxUint32 || memory != math.MaxUint32 {
		t.Errorf("an unmeasured host is capped at %d millicores and %d MiB", cores, memory)
	}
	b.must(&ledger.RecordMeasurement{Host: "dc-1", Speed: 1000, Throughput: 4000, MemoryMiB: 16000})
	for range 30 { // its owner's own work takes most of the machine
		b.must(&ledger.RecordMeasurement{Host: "dc-1", Speed: 500, Throughput: 600, MemoryMiB: 2000})
		if cores, memory := b.hostRecord(1).Cap(); cores < 8000 || memory != 24000 {
			t.Fatalf("a busy host is capped at %d millicores and %d MiB", cores, memory)
		}
	}
	if speed := b.hostRecord(1).Speed; speed != 500 {
		t.Errorf("a host that stays slow has the speed %d, want 500", speed)
	}
	b.refused(&ledger.RecordMeasurement{Host: "nobody", Speed: 1}, ledger.CodeNotFound)
	b.refused(&ledger.RecordMeasurement{Host: "dc-1", GPUs: []ledger.GPUCard{{Model: strings.Repeat("x", 5000)}}}, ledger.CodeInvalid)
}

func TestH2_FaultsDecayAndAreInherited(t *testing.T) {
	b := staked(t)
	before := b.balances()
	for range 4 {
		b.must(&ledger.RecordFault{Host: "dc-1", Weight: ledger.WholeFault, Why: "lost"})
	}
	if string(b.balances()) != string(before) {
		t.Error("a fault has moved money")
	}
	for age, want := range map[ledger.Time]uint32{0: 4000, 7 * day: 2000, 14 * day: 1000, 1000 * day: 0} {
		if got := b.hostRecord(1).FaultsAt(b.now + age); got != want {
			t.Errorf("after %d days the faults weigh %d, want %d", age/day, got, want)
		}
	}
	b.must(&ledger.RetireHost{Host: "dc-1"})
	b.must(&ledger.EnrollHost{Name: "renamed", Supplier: "west-dc", Class: ledger.ClassCrowd, PublicKey: [32]byte{2}})
	b.must(&ledger.CreateSupplier{Name: "other"})
	b.must(&ledger.EnrollHost{Name: "unrelated", Supplier: "other", Class: ledger.ClassCrowd, PublicKey: [32]byte{3}})
	if renamed, unrelated := b.hostRecord(2).Faults, b.hostRecord(3).Faults; renamed != 4000 || unrelated != 0 {
		t.Errorf("the supplier's new host has %d faults and another supplier's %d, want 4000 and 0", renamed, unrelated)
	}
	b.refused(&ledger.RecordFault{Host: "renamed", Weight: ledger.WholeFault + 1, Why: "lost"}, ledger.CodeInvalid)
}

func TestH3_AQuarantinedHostIsToldSo(t *testing.T) {
	b := staked(t)
	for _, step := range []struct {
		state   ledger.Quarantine
		refused bool
		inARow  uint32
	}{{ledger.Quarantined, true, 1}, {ledger.OnTrial, false, 1}, {ledger.Quarantined, true, 2}, {ledger.Quarantined, true, 2}, {ledger.NotQuarantined, false, 0}} {
		b.must(&ledger.SetQuarantine{Host: "dc-1", State: step.state})
		if why, inARow := b.l.Refused(1), b.hostRecord(1).Quarantines; strings.Contains(why, "quarantined") != step.refused || inARow != step.inARow {
			t.Errorf("%+v: refused for %q, %d in a row", step, why, inARow)
		}
	}
}

func TestF6_EarningsBuildTheStake(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: 3_600_000_000}) // 72 JOULE an hour
	b.must(&ledger.Mint{Amount: 1000 * joule, Ref: "r"})
	b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100 * usd, Ref: "r"})
	b.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: 100_000, UnbondMs: day}})
	b.refused(openCommand("first"), ledger.CodeStake)
	b.must(&ledger.SetEarnedStake{EarnedStake: ledger.EarnedStake{SharePPM: 200_000, Starter: usd}})
	first := b.open("first")
	b.refused(openCommand("second"), ledger.CodeStake) // it needs a tenth of 6.20 USD: 12.4 JOULE

	b.wall(first, hour, false)
	b.l = throughSnapshot(t, b.l)
	b.must(&ledger.BuildStakes{})
	b.must(&ledger.BuildStakes{})
	if stake, _ := b.l.Stake(1); stake.Bonded != 14_400_000_000 || b.l.StakesToBuild() {
		t.Fatalf("got %+v, want a fifth of 72 JOULE bonded", stake)
	}
	b.wall(first, 2*hour, false)
	b.must(&ledger.BuildStakes{})
	if stake, _ := b.l.Stake(1); stake.Bonded != 14_400_000_000 {
		t.Errorf("got %+v, want no more than covers twice the open leases", stake)
	}
	b.open("second")
	b.refused(openCommand("third"), ledger.CodeStake)
	b.refused(&ledger.SetEarnedStake{EarnedStake: ledger.EarnedStake{SharePPM: 1_000_001}}, ledger.CodeInvalid)
	b.refused(&ledger.SetEarnedStake{EarnedStake: ledger.EarnedStake{Starter: usd}}, ledger.CodeInvalid)
}

func TestF4_ARemedyIsNoMoreThanWasPaid(t *testing.T) {
	b := staked(t)
	b.must(&ledger.SecondRevision{})
	unused := b.open("unused")
	b.must(&ledger.CloseLease{Lease: unused, Reason: ledger.CloseHostLost})
	if f := b.fine(unused, ledger.FineHostLost); f.Plan.Remedy != 0 || f.Plan.Taken() == 0 {
		t.Errorf("a lease that was charged nothing: got %+v, want a fine without a remedy", f.Plan)
	}

	b.must(&ledger.Bond{Supplier: "west-dc", Amount: 100 * joule, From: ledger.BondDeposit, Ref: "more"})
	used := b.equivocate("used") // charged for 100 ms: 0.002 JOULE
	b.must(&ledger.CloseLease{Lease: used, Reason: ledger.CloseHostLost})
	first, second := b.fine(used, ledger.FineEquivocation), b.fine(used, ledger.FineHostLost)
	if first.Plan.Remedy != 2_000_000 || second.Plan.Remedy != 0 {
		t.Errorf("two fines for one lease have remedies of %d and %d nJ, want its charge once", first.Plan.Remedy, second.Plan.Remedy)
	}
}
