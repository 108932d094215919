package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The promises, as a Finding names them.
const (
	TwoHolders = "two holders" // of a strict pool's slot, at whatever moment
	TooMany    = "too many"    // of a pool ran for longer than the moment that it may be
	NoSlot     = "no slot"     // a task ran under an epoch that wasn't its own
	PaidTwice  = "paid twice"  // a part of a slot's time, or more than all of it
	Lost       = "lost"        // a slot that nobody held though nothing was broken any more
	Blamed     = "blamed"      // a supplier, for what wasn't its host's fault
	Still      = "still"       // a task stood still though nothing was wrong with its host
)

// Bounds on what takes a while.
const (
	// momentMax is how long a task that has lost its slot may run on, from when its host
	// hears the servers again.
	momentMax = 3 * time.Second
	// stillMin is a pause that a busy machine doesn't make of a task.
	stillMin = time.Second
	// lostMax is how long a slot may take to be held again, from when nothing is broken.
	lostMax = 60 * time.Second
	// recovery is how long a host or a server may need after its fault: to start, to
	// connect, to read up.
	recovery = 10 * time.Second
)

// Finding is a promise that wasn't kept.
type Finding struct {
	Rule string  `json:"rule"`
	At   float64 `json:"at_s"` // since the run began
	Text string  `json:"text"`
}

func (f Finding) String() string { return fmt.Sprintf("%.3f s: %s: %s", f.At, f.Rule, f.Text) }

// Gaps are for how long fewer tasks of a pool ran than it has slots, in ms.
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
	// Surplus is for how long more tasks ran than the pool has slots, in all, in ms: of one
	// with fence = "continue", while a host was cut off.
	Surplus map[string]float64 `json:"surplus_ms"`
	Moves   map[string]int     `json:"moves"` // of slots, by the reason
}

// Check judges a record.
func Check(r *Record) *Result {
	c := &checker{Record: r, res: &Result{Findings: []Finding{}, Gaps: map[string]Gaps{}, Surplus: map[string]float64{}, Moves: map[string]int{}}}
	for _, p := range r.Pools {
		c.running(p)
		c.epochs(p)
		c.still(p)
		c.paid(p)
	}
	c.blame()
	slices.SortStableFunc(c.res.Findings, func(a, b Finding) int { return cmp.Compare(a.At, b.At) })
	return c.res
}

type checker struct {
	*Record
	res *Result
}

func (c *checker) find(rule string, at time.Duration, format string, args ...any) {
	c.res.Findings = append(c.res.Findings, Finding{rule, (at - c.From).Seconds(), fmt.Sprintf(format, args...)})
}

// faultEnd is when the last of those faults ended that began before a moment; 0: there was
// none.
func (c *checker) faultEnd(before time.Duration, which func(*Fault) bool) (end time.Duration) {
	for i := range c.Faults {
		if f := &c.Faults[i]; f.From < before && which(f) {
			end = max(end, f.Until)
		}
	}
	return end
}

func any1(*Fault) bool { return true }

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
