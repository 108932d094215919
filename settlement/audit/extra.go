package audit

import (
	"math/big"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// extraBooks holds what the journal says of a lease's extra dimensions.
type extraBooks struct {
	agreed ledger.ExtraAgreed
	usage  ledger.ExtraUsage // the last one
}

func (b *books) extraAgreed(e *ledger.Entry, f *ledger.ExtraAgreed) {
	l := b.leases[f.Lease]
	if l == nil || l.extra != nil || l.usageSeq != 0 {
		b.find(CheckCharges, e, "lease %d gets extra prices other than at its opening", f.Lease)
		return
	}
	l.extra = &extraBooks{agreed: *f}
}

// extraUsage keeps the totals for the usage entry that follows.
func (b *books) extraUsage(e *ledger.Entry, f *ledger.ExtraUsage) {
	l := b.leases[f.Lease]
	if l == nil || l.extra == nil || l.closed {
		b.find(CheckCharges, e, "extra usage of lease %d, which isn't open or has no price for it", f.Lease)
		return
	}
	b.checkGrowth(e, l.billed.With(l.extra.usage.Billed), l.billed.With(f.Billed))
	l.extra.usage = *f
}

// checkExtraBounds checks the extra totals against the time that a usage entry bills (rule U6).
func (b *books) checkExtraBounds(e *ledger.Entry, x *extraBooks) {
	if x == nil {
		return
	}
	check := func(totals ledger.ExtraTotals, ms uint64) {
		for i, total := range totals {
			d := dimension.Extra(i)
			most := new(big.Int).SetUint64(min(x.agreed.MaxPerMs[i], d.MaxPerMs))
			most.Mul(most, new(big.Int).SetUint64(ms))
			if most.IsUint64() && total > most.Uint64() {
				b.find(CheckCharges, e, "lease %d is billed %d %s of %s in %d ms, at most %s", e.Usage.Lease, total, d.Unit.Symbol, d.Name, ms, most)
			}
		}
	}
	check(x.usage.Billed, e.Usage.Billed.WallMs)
	check(x.usage.Standby, e.Usage.Standby.WallMs)
}
