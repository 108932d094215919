package capacity

import (
	"math"
	"time"
)

// Risk is how often hosts fail, and how long a standby takes to replace.
type Risk struct {
	Every  time.Duration // between two failures of one host, on average
	Refill time.Duration // until a lost standby is replaced, at worst
}

// shortageChance is the accepted probability that a pool runs out of standbys during one
// Refill.
const shortageChance = 1e-5

// Standbys returns how many standbys the active tasks need if hosts fail independently.
func (r Risk) Standbys(active int) int {
	if r.Every <= 0 || active <= 0 {
		return 0
	}
	mean := float64(active) * r.Refill.Seconds() / r.Every.Seconds()
	if mean > float64(active) {
		return active // the Poisson bound would be many times that
	}
	// Poisson's law: term is the chance of exactly n failures.
	term := math.Exp(-mean)
	more := 1 - term
	n := 0
	for more > shortageChance {
		n++
		term *= mean / float64(n)
		more -= term
	}
	return n
}
