package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The violations that a Finding can name.
const (
	TwoHolders = "two holders" // two tasks ran in a strict pool's slot at once
	TooMany    = "too many"    // more tasks ran than there are slots, for longer than surplusMax
	NoSlot     = "no slot"     // a task ran under an epoch that wasn't its own
	PaidTwice  = "paid twice"  // a slot's time was paid to two leases, or overpaid
	Lost       = "lost"        // a slot that nobody held though nothing was broken any more
	Blamed     = "blamed"      // a supplier was blamed although its host had no fault
	Still      = "still"       // a task stood still though nothing was wrong with its host

	CommitLost   = "commit lost"   // the database lacks a commit that it has acknowledged
	TwoPrimaries = "two primaries" // two of its servers were primaries at once
)

// Time limits.
const (
	// surplusMax is how long a task that has lost its slot may run on, from when its host
	// hears the servers again.
	surplusMax = 3 * time.Second
	// stillMin is the shortest pause of a task that a busy machine doesn't explain.
	stillMin = time.Second
	// lostMax is how long a slot may take to be held again, from when nothing is broken.
	lostMax = 60 * time.Second
	// recovery is how long a host or server may need after a fault to start, connect and catch up.
	recovery = 10 * time.Second
)

// Finding is a promise that wasn't kept.
type Finding struct {
	Rule string  `json:"rule"`
	At   float64 `json:"at_s"` // since the run began
	Text string  `json:"text"`
}

func (f Finding) String() string { return fmt.Sprintf("%.3f s: %s: %s", f.At, f.Rule, f.Text) }

// Gaps summarises the periods in which a pool ran fewer tasks than it has slots, in ms.
type Gaps struct {
	N   int     `json:"n"`
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
	Max float64 `json:"max_ms"`
}

// Result is what a record shows.
type Result struct {
	Findings []Finding       `json:"findings"`
	Gaps     map[string]Gaps `json:"gaps"` // by the pool
	// Surplus is the total time, in ms, in which a pool ran more tasks than it has slots. That happens with
	// fence = "continue" while a host is cut off.
	Surplus map[string]float64 `json:"surplus_ms"`
	Moves   map[string]int     `json:"moves"` // of slots, by the reason

	Commits   int `json:"commits,omitempty"`   // that the database acknowledged
	Primaries int `json:"primaries,omitempty"` // that it had
}

// Check judges a record.
func Check(r *Record) *Result {
	c := &checker{Record: r, res: &Result{Findings: []Finding{}, Gaps: map[string]Gaps{}, Surplus: map[string]float64{}, Moves: map[string]int{}}}
	for _, p := range r.Pools {
		c.checkHolders(p)
		c.checkEpochs(p)
		c.checkPauses(p)
		c.checkPayments(p)
	}
	c.checkBlame()
	c.checkDatabase()
	slices.SortStableFunc(c.res.Findings, func(a, b Finding) int { return cmp.Compare(a.At, b.At) })
	return c.res
}

type checker struct {
	*Record
	res *Result
}

func (c *checker) report(rule string, at time.Duration, format string, args ...any) {
	c.res.Findings = append(c.res.Findings, Finding{rule, (at - c.From).Seconds(), fmt.Sprintf(format, args...)})
}

// faultEnd returns the latest end of the matching faults that began before a time, or 0.
func (c *checker) faultEnd(before time.Duration, which func(*Fault) bool) (end time.Duration) {
	for i := range c.Faults {
		if f := &c.Faults[i]; f.From < before && which(f) {
			end = max(end, f.Until)
		}
	}
	return end
}

func anyFault(*Fault) bool { return true }

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
