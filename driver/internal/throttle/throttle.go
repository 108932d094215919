// Package throttle keeps a task's usage within its lease's cap, beyond which the ledger pays nothing
// (rule U10). It only computes: hostd gives it the meter's totals, and sets the CPU limit.
package throttle

import (
	"math"
	"time"

	"github.com/joulecloud/joule/settlement/dimension"
)

const (
	// horizon is the time over which a task may spend its savings, or must pay its debt. It is
	// several checkpoints long, so that one late checkpoint doesn't lead to debt.
	horizon = 10 * time.Second
	// DebtMax is how much of its future allowance a task may use up. Only traffic and disk can
	// do that, since they aren't throttled.
	DebtMax = 10 * time.Minute
	// debtMaxNUSD also bounds that debt, since the customer chooses the cap, and each new task may run it up.
	debtMaxNUSD = 50_000_000
)

// Allowance is what a lease's cap leaves for CPU time and the extra dimensions.
type Allowance struct {
	NUSDPerHour int64
	Prices      dimension.Prices
}

// Budget follows one task's usage. Its zero value has neither savings nor debt.
type Budget struct {
	last    dimension.Totals
	begun   bool
	savings float64 // nUSD; negative: usage that isn't paid yet
}

// Add takes a task's current totals. The first totals after Reset only set the starting point.
func (b *Budget) Add(a *Allowance, totals dimension.Totals) {
	last, begun := b.last, b.begun
	b.last, b.begun = totals, true
	if !begun {
		return
	}
	for i, total := range totals {
		increase := float64(total-min(total, last[i])) / float64(dimension.Table[i].Unit.PerPrice)
		switch {
		case i == dimension.Base:
			b.savings += increase * float64(a.NUSDPerHour)
		case i == dimension.CPU, i >= dimension.Core:
			b.savings -= increase * float64(a.Prices[i])
		}
	}
}

// Reset forgets savings and debt. The ledger keeps those of active time and standby time apart.
func (b *Budget) Reset() { *b = Budget{} }

// MilliCores returns the CPU limit that the allowance and the savings pay for; MaxInt32 if CPU time is free.
func (b *Budget) MilliCores(a *Allowance) int64 {
	price := float64(a.Prices[dimension.CPU])
	if price == 0 {
		return math.MaxInt32
	}
	perHour := float64(a.NUSDPerHour) + b.savings/horizon.Hours()
	return int64(min(max(1000*perHour/price, 0), math.MaxInt32))
}

// Overdrawn reports whether the task has used too much of its future allowance.
func (b *Budget) Overdrawn(a *Allowance) bool {
	return -b.savings > min(float64(a.NUSDPerHour)*DebtMax.Hours(), debtMaxNUSD)
}
