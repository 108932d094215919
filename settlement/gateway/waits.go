package gateway

import (
	"sync/atomic"
	"time"
)

// WaitBounds are the histogram's buckets, in seconds. Waking a standby takes tens of
// milliseconds, starting a task takes seconds.
var WaitBounds = [...]float64{0.01, 0.03, 0.1, 0.3, 1, 3, 10}

// Waits is a histogram of how long requests queued before they got a task. Requests that
// didn't queue aren't counted.
type Waits struct {
	Count   uint64
	Seconds float64            // all together
	Within  map[float64]uint64 // cumulative counts by bucket
}

type waits struct {
	within [len(WaitBounds)]atomic.Uint64
	count  atomic.Uint64
	nanos  atomic.Int64
}

func (w *waits) add(d time.Duration) {
	w.count.Add(1)
	w.nanos.Add(int64(d))
	for i, most := range WaitBounds {
		if d.Seconds() <= most {
			w.within[i].Add(1)
		}
	}
}

func (w *waits) sum() Waits {
	out := Waits{Count: w.count.Load(), Seconds: time.Duration(w.nanos.Load()).Seconds(), Within: map[float64]uint64{}}
	for i, most := range WaitBounds {
		out.Within[most] = w.within[i].Load()
	}
	return out
}
