package ledger_test

import (
	"bytes"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// perSecond is what a task costs on the host of sharedBench: 0.90 USD an hour.
const perSecond = 250_000

// sharedBench has the revised rules, and a customer with funds worth so many nUSD.
func sharedBench(t fataler, payIn ledger.Currency, funds int64) *bench {
	b := newBench(t, payIn, ledger.Prices{Base: 3600 * perSecond})
	b.must(&ledger.ReviseRules{})
	b.must(&ledger.Mint{Amount: 100_000 * joule, Ref: "m"})
	if payIn == ledger.JOULE {
		funds *= 20
		b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: payIn, Amount: funds, Ref: "w"})
	}
	b.must(&ledger.Deposit{Customer: "acme", Currency: payIn, Amount: funds, Ref: "d"})
	return b
}

// Tasks of 15 s all start and finish, though the money is far from a slice for each.
func TestM5_AnArrayRunsOnLittleMoney(t *testing.T) {
	for _, payIn := range []ledger.Currency{ledger.USD, ledger.JOULE} {
		for _, tt := range []struct {
			tasks         ledger.LeaseID
			funds, budget int64
		}{{24, 100 * usd, usd / 2}, {24, usd / 2, 0}, {200, 100 * usd, 200 * 25 * perSecond}, {200, 200 * 25 * perSecond, 0}} {
			b := sharedBench(t, payIn, tt.funds)
			for i := range tt.tasks {
				b.open(fmt.Sprint(i), func(c *ledger.OpenLease) { c.Budget = ledger.NUSD(tt.budget) })
			}
			for ms := uint64(1000); ms <= 15_000; ms += 2000 {
				for i := range tt.tasks {
					if r := b.wall(i+1, ms, ms == 15_000); r.Stop != ledger.CloseNone {
						t.Fatalf("%+v in currency %d: lease %d is stopped after %d ms", tt, payIn, i+1, ms)
					}
				}
				b.l = throughSnapshot(t, b.l)
			}
		}
	}
}

// Tasks that never end use most of the money, and are paid until they have stopped.
func TestM5_SharedMoneyIsUsedAndNotOverdrawn(t *testing.T) {
	const tasks, funds = 24, usd / 2
	b := sharedBench(t, ledger.USD, funds)
	for i := range tasks {
		b.open(fmt.Sprint(i))
	}
	stopped := map[ledger.LeaseID]uint64{}
	for ms := uint64(2000); ms < 300_000; ms += 2000 {
		for id := ledger.LeaseID(1); id <= tasks; id++ {
			if b.lease(id).Reason != ledger.CloseNone {
				continue
			}
			at, told := stopped[id]
			if r := b.wall(id, ms, told && ms >= at+6000); r.Stop != ledger.CloseNone && !told {
				stopped[id] = ms
			}
		}
	}
	for id := ledger.LeaseID(1); id <= tasks; id++ {
		// The money is enough for 83 s of each.
		if le := b.lease(id); le.Reason != ledger.CloseFunds || le.ChargedNUSD != le.CostNUSD || stopped[id] < 70_000 {
			t.Errorf("stopped after %d ms: %+v", stopped[id], le)
		}
	}
}

func TestM5_WhatOtherLeasesCannotTake(t *testing.T) {
	t.Run("the time that a silent host has run", func(t *testing.T) {
		b := sharedBench(t, ledger.USD, 60*perSecond)
		silent := b.open("silent")
		b.now += 35_000
		b.open("second")
		b.refused(openCommand("third"), ledger.CodeInsufficient)
		if got := b.lease(silent).Hold; got != 45*perSecond {
			t.Errorf("it holds %d, want the price of 35 s and 10 s", got)
		}
	})
	t.Run("a top-up", func(t *testing.T) {
		b := sharedBench(t, ledger.USD, 300*perSecond)
		b.must(&ledger.TopUpLease{Lease: b.open("first"), Slices: 5})
		b.refused(openCommand("second"), ledger.CodeInsufficient)
	})
}

// Whatever happens to leases that share little money, the ledger's invariants hold, and a
// ledger that is restored from a snapshot at every step does the same as one that isn't.
func TestM5_SharedHoldsAtRandom(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		payIn := rapid.SampledFrom([]ledger.Currency{ledger.USD, ledger.JOULE}).Draw(rt, "pay in")
		funds := rapid.Int64Range(10*perSecond, 200*perSecond).Draw(rt, "funds")
		live, restored := sharedBench(rt, payIn, funds), sharedBench(rt, payIn, funds)
		deposit := live.l.EntryCount()
		for step := range 60 {
			live.now += ledger.Time(rapid.IntRange(0, 3000).Draw(rt, "ms"))
			id := ledger.LeaseID(rapid.Uint64Range(1, max(1, uint64(live.l.LeaseCount()))).Draw(rt, "lease"))
			n := rapid.Int64Range(0, 100).Draw(rt, "n")
			le, _ := live.l.Lease(id)
			usage := &ledger.UsageBatch{Host: 1, Records: []ledger.Record{live.record(id, ledger.Totals{WallMs: uint64(live.now - le.Opened)}, n > 90)}}
			open := openCommand(fmt.Sprint(step), func(c *ledger.OpenLease) { c.Job, c.Budget = fmt.Sprint(n%2), ledger.NUSD(n%4*30*perSecond) })
			cmd := rapid.SampledFrom([]ledger.Command{open, usage, open, usage, usage,
				&ledger.CloseLease{Lease: id, Reason: ledger.CloseOperator},
				&ledger.ProposeRate{NUSDPerJoule: ledger.NUSD(49_000_001 + n*20_000)},
				&ledger.CorrectDeposit{Entry: deposit, Customer: "acme", Currency: payIn, Deposited: funds, Amount: n * perSecond, Operator: "ann", Why: "w"},
				&ledger.Deposit{Customer: "acme", Currency: payIn, Amount: n * perSecond, Ref: "d"},
			}).Draw(rt, "command")
			before := live.balances()
			res := live.apply(cmd)
			if res.Code != ledger.CodeOK && !bytes.Equal(before, live.balances()) {
				rt.Fatalf("refused, but balances moved: %s", res.Msg)
			}
			if res.Lease != nil && payIn == ledger.USD && res.Lease.Hold < 10*perSecond {
				rt.Fatalf("a lease was opened with a hold of %d", res.Lease.Hold)
			}
			restored.l, restored.now = throughSnapshot(rt, restored.l), live.now
			restored.apply(cmd)
		}
		if !bytes.Equal(snapshotBytes(rt, live.l), snapshotBytes(rt, restored.l)) {
			rt.Fatal("the two ledgers differ")
		}
	})
}
