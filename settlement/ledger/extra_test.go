package ledger_test

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/bill"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// eachExtra runs a test for every extra dimension, on a host that asks 0.01 USD for it alone.
func eachExtra(t *testing.T, test func(t *testing.T, b *bench, i int)) {
	for i := range dimension.Extras {
		t.Run(dimension.Extra(i).Name, func(t *testing.T) {
			b := newBench(t, ledger.USD, ledger.Prices{})
			b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100 * usd, Ref: "r"})
			b.must(extraOffer(i, usd/100))
			test(t, b, i)
			throughSnapshot(t, b.l)
		})
	}
}

func extraOffer(i int, price ledger.NUSD) *ledger.SetOffer {
	c := &ledger.SetOffer{Host: "dc-1"}
	c.Extra[i].Set, c.Extra[i].Price = true, price
	return c
}

// extraRecord makes a lease's next record, with wall time and extra dimension i.
func (b *bench) extraRecord(id ledger.LeaseID, ms uint64, i int, total uint64) ledger.Record {
	b.now = max(b.now, b.lease(id).Opened+ledger.Time(ms))
	r := b.record(id, ledger.Totals{WallMs: ms}, false)
	r.Compact, r.Extra.Known, r.Extra.Active[i] = true, 1<<i, total
	return sealed(r)
}

// The ledger's cost equals the bill's, which follows dimension.Table: with and without extra
// prices, active and on standby, and across snapshots.
func TestM3_CostFollowsTheTableOfDimensions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		price := rapid.SampledFrom([]int64{0, 0, 1, 12_345, 360_000_001})
		var prices dimension.Prices
		for i := range prices {
			prices[i] = price.Draw(t, "price")
		}
		offer := &ledger.SetOffer{Host: "dc-1", Prices: ledger.PricesOf(prices), StandbyPercent: rapid.Uint8Max(100).Draw(t, "standby")}
		for i := range offer.Extra {
			offer.Extra[i].Set, offer.Extra[i].Price = true, ledger.NUSD(prices[dimension.Core+i])
		}
		b := newBench(t, ledger.USD, ledger.Prices{})
		b.must(offer)
		b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1000 * usd, Ref: "r"})
		b.l.TakeEntries()
		id := b.open("a", func(c *ledger.OpenLease) { c.Slots, c.Resources.GPUs = 1, 2 })
		b.now += 100_000
		n := func() uint64 { return rapid.Uint64().Draw(t, "total") }
		r := b.record(id, ledger.Totals{WallMs: n() % 50_000, CPUMs: n(), GPUMs: n(), MemoryMiBMs: n()}, false)
		r.Compact, r.Standby = true, ledger.Totals{WallMs: n(), CPUMs: n(), GPUMs: n(), MemoryMiBMs: n()}
		for i := range r.Extra.Active {
			r.Extra.Known |= 1 << i
			r.Extra.Active[i], r.Extra.Standby[i] = n(), n()
		}
		res := b.usage(sealed(r))
		folded, err := bill.Fold(b.l.TakeEntries())
		if err != nil {
			t.Fatal(err)
		}
		if want := bill.Floor(bill.Cost(folded.Lines())).Int64(); res.Status != ledger.RecordAccepted || int64(res.Charged) != want {
			t.Fatalf("got %+v, the bill says %d", res, want)
		}
		if got, _ := throughSnapshot(t, b.l).Lease(id); got != b.lease(id) {
			t.Fatalf("restored %+v, want %+v", got, b.lease(id))
		}
	})
}

func TestU6_ExtraClaimsAreBounded(t *testing.T) {
	eachExtra(t, func(t *testing.T, b *bench, i int) {
		most := dimension.Extra(i).MaxPerMs
		for limit, perMs := range map[uint64]uint64{0: most, 7: 7, most + 1: most} {
			id := b.open(fmt.Sprint(limit), func(c *ledger.OpenLease) { c.Extra[i].MaxPerMs = limit })
			b.usage(b.extraRecord(id, 2000, i, math.MaxUint64))
			le := b.lease(id)
			if u := le.ExtraUsage; u.Billed[i] != 2000*perMs || u.Refused[i] != math.MaxUint64-2000*perMs || le.Bounds != 1<<(dimension.Core+i) {
				t.Errorf("limit %d: got %+v and bounds %b", limit, u, le.Bounds)
			}
			if again := b.open(fmt.Sprint(limit)); again != id {
				t.Errorf("a repeat without the limit got lease %d, want %d", again, id)
			}
		}
	})
}

func TestU4_MissingOrLowerExtraTotalsChangeNothing(t *testing.T) {
	eachExtra(t, func(t *testing.T, b *bench, i int) {
		id := b.open("a")
		free := func(res ledger.RecordResult, total uint64) {
			t.Helper()
			if got := b.lease(id).ExtraUsage.Billed[i]; res.Status != ledger.RecordAccepted || res.Charged != 0 || got != total {
				t.Errorf("got %+v and a total of %d, want %d and no charge", res, got, total)
			}
		}
		free(b.wall(id, 1000, false), 0) // as an older host reports
		b.usage(b.extraRecord(id, 2000, i, 1e6))
		free(b.extraUsage(id, 3000, i, 5), 1e6)
		free(b.wall(id, 4000, true), 1e6)
	})
}

func TestM5_ExtraUsageStaysWithinTheBudget(t *testing.T) {
	eachExtra(t, func(t *testing.T, b *bench, i int) {
		d := dimension.Extra(i)
		id := b.open("a", func(c *ledger.OpenLease) { c.Budget = usd / 10 })
		if got, want := b.lease(id).Hold, (60_000*d.HoldPerMs*(usd/100)+d.Unit.PerPrice-1)/d.Unit.PerPrice; uint64(got) != want {
			t.Errorf("got a hold of %d, want %d", got, want)
		}
		if res := b.extraUsage(id, 3_600_000, i, 5*d.Unit.PerPrice); res.Charged != usd/20 || res.Stop != ledger.CloseNone {
			t.Errorf("above the hold: got %+v, want it charged in full", res)
		}
		if res := b.extraUsage(id, 3_600_001, i, 50*d.Unit.PerPrice); res.Charged != usd/20 || res.Stop != ledger.CloseFunds {
			t.Errorf("above the budget: got %+v, want the rest charged and a stop", res)
		}
	})
}

func (b *bench) extraUsage(id ledger.LeaseID, ms uint64, i int, total uint64) ledger.RecordResult {
	return b.usage(b.extraRecord(id, ms, i, total))
}

func TestMaxPriceMustNameExtraDimensions(t *testing.T) {
	eachExtra(t, func(_ *testing.T, b *bench, i int) {
		c := openCommand("a", func(c *ledger.OpenLease) { c.MaxPrices.CPU = usd })
		b.refused(c, ledger.CodeTooDear)
		c.Extra[i].MaxPrice = usd/100 - 1
		b.refused(c, ledger.CodeTooDear)
		c.Extra[i].MaxPrice++
		b.must(c)
	})
}

func TestExtraPricesStayUntilTheyAreSet(t *testing.T) {
	eachExtra(t, func(t *testing.T, b *bench, i int) {
		b.refused(extraOffer(i, -1), ledger.CodeInvalid)
		b.refused(extraOffer(i, ledger.PriceMax+1), ledger.CodeInvalid)
		b.must(&ledger.SetOffer{Host: "dc-1"}) // as an older client sends it
		priced := b.open("a")
		b.must(extraOffer(i, 0))
		for id, want := range map[ledger.LeaseID]ledger.NUSD{priced: usd / 100, b.open("b"): 0} {
			if res := b.extraUsage(id, 60_000, i, dimension.Extra(i).Unit.PerPrice); res.Charged != want {
				t.Errorf("lease %d: got %+v, want a charge of %d", id, res, want)
			}
		}
	})
}

// Every command that carries a dimension has a kind above all that older servers announce.
func TestExtraDimensionsAreGated(t *testing.T) {
	older := ledger.KindConfirmBatch
	eachExtra(t, func(t *testing.T, b *bench, i int) {
		records := []ledger.Record{{Compact: true}, b.extraRecord(b.open("a"), 1, i, 0), {}}
		signed := &wire.SignedBatch{Batch: wire.AppendBatch(nil, 1, [16]byte{}, records)}
		if _, _, err := wire.CheckBatch(signed.Batch); err != nil {
			t.Fatal(err)
		}
		kinds := []ledger.CommandKind{signed.Kind(), (&ledger.UsageBatch{Records: records}).Kind(), extraOffer(i, 0).Kind(),
			openCommand("b", func(c *ledger.OpenLease) { c.Extra[i].MaxPrice = 1 }).Kind(),
			openCommand("b", func(c *ledger.OpenLease) { c.Extra[i].MaxPerMs = 1 }).Kind()}
		if kinds[0] != kinds[1] || slices.Min(kinds) <= older || slices.Max(kinds) > ledger.KindLast {
			t.Errorf("got kinds %v, want them above %d", kinds, older)
		}
		older = slices.Max(kinds)
	})
}
