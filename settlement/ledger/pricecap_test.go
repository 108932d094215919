package ledger_test

import (
	"math/rand/v2"
	"testing"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

const hourMs = 3_600_000

// cappedBench has a lease on a host with 8 cores. Its cap of 0.10 USD an hour leaves 0.08 for usage: two cores, or 4 GiB of traffic.
func cappedBench(t *testing.T) (*bench, ledger.LeaseID) {
	prices := ledger.Prices{Base: usd / 100, CPU: 4 * usd / 100, Memory: usd / 100}
	b := newBench(t, ledger.USD, prices)
	offer := &ledger.SetOffer{Host: "dc-1", Prices: prices}
	offer.Extra[0].Set, offer.Extra[0].Price = true, 2*usd/100
	offer.Extra[1].Set, offer.Extra[1].Price = true, usd/10_000
	b.must(offer)
	b.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"})
	b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1000 * usd, Ref: "d"})
	return b, b.open("a", func(c *ledger.OpenLease) { c.Resources.MilliCores, c.Cap = 8000, usd/10 })
}

// claimUsage reports totals, once the ledger's clock has passed their wall time.
func (b *bench) claimUsage(id ledger.LeaseID, totals ledger.Totals, extra ledger.ExtraTotals) ledger.Lease {
	b.t.Helper()
	b.now = max(b.now, b.lease(id).Opened+ledger.Time(totals.WallMs))
	r := b.record(id, totals, false)
	r.Compact, r.Extra = true, ledger.ExtraClaim{Known: 1<<dimension.Extras - 1, Active: extra}
	if res := b.usage(sealed(r)); res.Status != ledger.RecordAccepted {
		b.t.Fatalf("record: got %+v", res)
	}
	return b.lease(id)
}

func TestU10_UsageBeyondTheCapIsRefused(t *testing.T) {
	b, id := cappedBench(t)
	le := b.claimUsage(id, ledger.Totals{WallMs: hourMs, CPUMs: 8 * hourMs, MemoryMiBMs: 1024 * hourMs}, ledger.ExtraTotals{1 << 30})
	if le.ChargedNUSD != usd/10 || le.Bounds != ledger.BoundCap {
		t.Errorf("charged %d with bounds %b, want the cap, and only that bound", le.ChargedNUSD, le.Bounds)
	}
	if le.ExtraUsage.Billed[0] != 1<<30 || le.Billed.CPUMs != 3*hourMs/2 || le.Refused.CPUMs != 13*hourMs/2 {
		t.Errorf("billed %+v and %+v, refused %+v; want all traffic, and 1.5 cores", le.Billed, le.ExtraUsage, le.Refused)
	}
}

func TestU10_UsageWithinTheCapIsPaidInFull(t *testing.T) {
	b, id := cappedBench(t)
	burst := b.claimUsage(id, ledger.Totals{WallMs: 1000, CPUMs: 8000}, ledger.ExtraTotals{1 << 20})
	if burst.Refused.CPUMs == 0 {
		t.Fatalf("a burst at the start was paid at once: %+v", burst.Billed)
	}
	b.l = throughSnapshot(t, b.l)
	later := b.claimUsage(id, ledger.Totals{WallMs: 60_000, CPUMs: 8000}, ledger.ExtraTotals{1 << 20})
	if later.Refused != (ledger.Totals{}) || later.ExtraUsage.Refused != (ledger.ExtraTotals{}) {
		t.Errorf("after an idle minute, %+v and %+v are still refused", later.Refused, later.ExtraUsage.Refused)
	}
}

// Hosts claim in any order, and hold claims back to use the allowance twice.
func TestU10_NoClaimsPassTheCap(t *testing.T) {
	random := rand.New(rand.NewPCG(uint64(testseed.Get(t)), 0))
	for range 30 {
		b, id := cappedBench(t)
		var totals ledger.Totals
		var extra ledger.ExtraTotals
		var before ledger.NUSD
		for range 40 {
			totals.WallMs += random.Uint64N(1 << random.UintN(22))
			for _, total := range []*uint64{&totals.CPUMs, &totals.MemoryMiBMs, &extra[0], &extra[1]} {
				if random.IntN(3) == 0 {
					*total += random.Uint64N(1 << random.UintN(50))
				}
			}
			le := b.claimUsage(id, totals, extra)
			if most := ledger.NUSD(le.Billed.WallMs * (usd / 10) / hourMs); le.CostNUSD > most || le.CostNUSD < before {
				t.Fatalf("after %d ms the lease costs %d, want %d to %d", le.Billed.WallMs, le.CostNUSD, before, most)
			}
			before = le.CostNUSD
		}
		throughSnapshot(t, b.l)
	}
}

func TestU10_FixedPricesMustFitTheCap(t *testing.T) {
	b, _ := cappedBench(t)
	b.refused(openCommand("dear", func(c *ledger.OpenLease) { c.Cap = 2*usd/100 - 1 }), ledger.CodeTooDear)
	b.refused(openCommand("negative", func(c *ledger.OpenLease) { c.Cap = -1 }), ledger.CodeInvalid)
	if got := ledger.Requires(openCommand("a", func(c *ledger.OpenLease) { c.Cap = 1 })); got != ledger.KindOpenCappedLease {
		t.Errorf("servers of version %d would be sent a cap", got)
	}
}
