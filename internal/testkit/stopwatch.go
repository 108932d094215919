package testkit

import (
	"sync/atomic"
	"testing"
	"time"
)

const stopwatchTick = 10 * time.Millisecond

// Stopwatch measures how long the test's process has been able to run. A pause of the
// machine or a wait for a CPU counts as one tick, so neither can exceed a limit on this time.
type Stopwatch struct {
	ticks atomic.Int64
}

// StartStopwatch returns a stopwatch that runs until the test ends.
func StartStopwatch(tb testing.TB) *Stopwatch {
	s := &Stopwatch{}
	ended := tb.Context().Done()
	ticker := time.NewTicker(stopwatchTick) // it drops the ticks that nobody receives
	go func() {
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				s.ticks.Add(1)
			case <-ended:
				return
			}
		}
	}()
	return s
}

// Elapsed returns the time since the start, without pauses of the machine.
func (s *Stopwatch) Elapsed() time.Duration {
	return time.Duration(s.ticks.Load()) * stopwatchTick
}
