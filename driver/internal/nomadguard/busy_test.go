package nomadguard

import (
	"testing"
	"time"
)

func TestOnlyEndlessComputingIsOver(t *testing.T) {
	for name, c := range map[string]struct {
		sample func(n uint64) activity
		over   time.Duration // 0: never
	}{
		"a loop":                    {func(uint64) activity { return activity{running: true} }, busyMax},
		"a loop beside heartbeats":  {func(n uint64) activity { return activity{running: true, bytes: n * 10_000} }, busyMax},
		"a loop that seems to rest": {func(n uint64) activity { return activity{running: n%50 != 49} }, 34 * time.Second},
		"a loop beside bursts":      {func(n uint64) activity { return activity{running: true, bytes: n / 5 * 2 << 20} }, 37 * time.Second},
		"a long transfer":           {func(n uint64) activity { return activity{running: true, bytes: n * 4 << 20} }, 0},
		"many tasks' statistics":    {func(n uint64) activity { return activity{running: n%5 != 0} }, 0},
	} {
		var meter busyMeter
		var got time.Duration
		for n := range uint64(time.Hour / clientEvery) {
			meter.add(c.sample(n))
			if meter.isOver() {
				got = time.Duration(n+1) * clientEvery
				break
			}
		}
		if (got - c.over).Abs() > time.Second {
			t.Errorf("%s: over after %v, want %v", name, got, c.over)
		}
	}
}
