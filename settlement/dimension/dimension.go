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

// Extras is how many dimensions follow the core ones. An extra dimension is metered and
// stored only for leases whose offer has a price for it.
//
// A new one needs its row, a field in the API's Prices and Totals, a probe in
// driver/hostd/probes.go, and a field in terraform/provider/prices.go.
const Extras = Count - Core

// Extra returns the row of extra dimension i, counted from 0.
func Extra(i int) *Dimension { return &Table[Core+i] }

// Dimension is one thing that has a price.
type Dimension struct {
	Name  string // in flags, max_price, Nomad's attributes and bills
	Item  string // what the price is for, in help texts
	Total string // the name of its usage
	Unit  Unit   // of its usage
	Bound string // the name of the bound on a host's claims (rule U6)

	// Grain is how many units of the granted resource make one Item, such as 1000 millicores.
	// Only core dimensions have it.
	Grain int64

	// The rest is for extra dimensions. The ledger's results depend on these numbers, so they
	// never change after a release.

	Kinds     Kinds
	MaxPerMs  uint64 // the most usage that is billed per millisecond of billed time (rule U6)
	HoldPerMs uint64 // the usage per millisecond that a hold provides for (rule M5)
	LimitKey  string // the key of a task's config that lowers MaxPerMs; "": none
}

// Kinds are the kinds of the ledger's commands whose last extra dimension is this one. They
// are new numbers, so such commands are refused until every server knows the dimension.
type Kinds struct {
	Offer, Lease, Batch uint16
}

// PriceUnit completes "USD per": "hour", or the Item of a counter.
func (d *Dimension) PriceUnit() string {
	if d.Unit.Counter {
		return d.Item
	}
	return "hour"
}

// Unit is what usage is counted in.
type Unit struct {
	Symbol   string
	PerPrice uint64 // how much usage costs exactly the price
	Divisor  string // PerPrice as a bill spells it out
	Counter  bool   // usage is an amount, priced per Item; otherwise a level times time, priced per hour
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

// String lists the totals: "wall 5 ms, cpu 3 ms, ...". It omits extra dimensions without usage.
func (t Totals) String() string {
	var parts []string
	for i, d := range Table {
		if i < Core || t[i] != 0 {
			parts = append(parts, fmt.Sprintf("%s %d %s", d.Total, t[i], d.Unit.Symbol))
		}
	}
	return strings.Join(parts, ", ")
}
