package ledger

import (
	"slices"

	"github.com/joulecloud/joule/settlement/dimension"
)

// This file maps the fields of Prices, Totals and Resources to the rows of dimension.Table.
// Only code that runs for every usage record or snapshot row names the fields itself,
// because the compiler doesn't unroll loops.

// Vector returns the prices by dimension.
func (p Prices) Vector() dimension.Prices {
	return dimension.Prices{int64(p.Base), int64(p.CPU), int64(p.GPU), int64(p.Memory)}
}

// With returns the core and the extra prices by dimension.
func (p Prices) With(extra ExtraPrices) dimension.Prices {
	v := p.Vector()
	for i, price := range extra {
		v[dimension.Core+i] = int64(price)
	}
	return v
}

// PricesOf returns the prices of the core dimensions.
func PricesOf(v dimension.Prices) Prices {
	return Prices{NUSD(v[dimension.Base]), NUSD(v[dimension.CPU]), NUSD(v[dimension.GPU]), NUSD(v[dimension.Memory])}
}

// Vector returns the totals by dimension.
func (t Totals) Vector() dimension.Totals {
	return dimension.Totals{t.WallMs, t.CPUMs, t.GPUMs, t.MemoryMiBMs}
}

// With returns the core and the extra totals by dimension.
func (t Totals) With(extra ExtraTotals) dimension.Totals {
	v := t.Vector()
	copy(v[dimension.Core:], extra[:])
	return v
}

// Vector returns the resources by core dimension, as dimension.Granted does.
func (r Resources) Vector() [dimension.Core]int64 {
	return dimension.Granted(int64(r.MilliCores), int64(r.MemoryMiB), int64(r.GPUs))
}

func validPrices(v dimension.Prices) bool {
	return slices.Min(v[:]) >= 0 && slices.Max(v[:]) <= int64(PriceMax)
}
