package capacity

import (
	"math"
	"time"
)

// Risk is how hosts fail, and how long it takes until there is another standby.
type Risk struct {
	Every  time.Duration // between two failures of one host, on average
	Refill time.Duration // nearly always no more
}

// short is how seldom a pool may have more failures than standbys while it waits for new
// ones.
const short = 1e-5

// Standbys is how many are enough for so many active tasks whose hosts fail one by one,
// those that took over included.
func (r Risk) Standbys(active int) int {
	if r.Every <= 0 || active <= 0 {
		return 0
	}
	mean := float64(active) * r.Refill.Seconds() / r.Every.Seconds()
	if mean > float64(active) {
		return active // the law would ask for many times that
	}
	// Poisson's law: term is the chance of exactly n failures.
	term := math.Exp(-mean)
	more := 1 - term
	n := 0
	for more > short {
		n++
		term *= mean / float64(n)
		more -= term
	}
	return n
}
