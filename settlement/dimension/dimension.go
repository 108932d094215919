// Package dimension describes what a lease is charged for: one row of Table for each
// dimension. It is pure and computes no costs, so that the ledger, the bill and the audit
// each keep an arithmetic of their own.
package dimension

import (
	"fmt"
	"strings"
)

// Core is how many dimensions every lease has. They come first in Table, and have fixed
// places in records, commands and snapshots.
const Core = Memory + 1

// Dimension is one thing that has a price.
type Dimension struct {
	Name  string // in flags, max_price, Nomad's attributes and bills
	Item  string // what the price is for, in help texts
	Total string // the name of its usage
	Unit  Unit   // of its usage
	Bound string // the name of the bound on a host's claims (rule U6)

	// Grain is how many units of the granted resource make one Item, such as 1000 millicores.
	Grain int64
}

// Unit is what usage is counted in.
type Unit struct {
	Symbol   string
	PerPrice uint64 // how much usage costs exactly the price
	Divisor  string // PerPrice as a bill spells it out
}

// PerPriceMultiple is a multiple of every PerPrice: a denominator for exact sums of costs.
const PerPriceMultiple = 3_600_000 << 30

// GrainMultiple is a multiple of every Grain.
const GrainMultiple = 1000 * 1024

// Granted returns a task's resources by core dimension, each in units of 1/Grain.
func Granted(milliCores, memoryMiB, gpus int64) [Core]int64 {
	return [Core]int64{Base: 1, CPU: milliCores, GPU: gpus, Memory: memoryMiB}
}

// Names returns the names of all dimensions, in the order of Table.
func Names() []string {
	names := make([]string, Count)
	for i, d := range Table {
		names[i] = d.Name
	}
	return names
}

// Prices holds a price in nUSD for each dimension.
type Prices [Count]int64

// Totals holds usage for each dimension, in its Unit.
type Totals [Count]uint64

// String lists the totals: "wall 5 ms, cpu 3 ms, ...".
func (t Totals) String() string {
	var parts []string
	for i, d := range Table {
		parts = append(parts, fmt.Sprintf("%s %d %s", d.Total, t[i], d.Unit.Symbol))
	}
	return strings.Join(parts, ", ")
}
