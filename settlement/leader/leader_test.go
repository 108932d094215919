package leader_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/leader"
)

func TestDutiesRunOnlyOnTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var term atomic.Uint64
		var started, running atomic.Int32
		duty := func(ctx context.Context) {
			started.Add(1)
			if running.Add(1) > 2 {
				t.Error("a duty was started before it had returned")
			}
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond)
			running.Add(-1)
		}
		ctx, stop := context.WithCancel(t.Context())
		go func() {
			defer stop()
			for _, step := range []struct {
				what             string
				term             uint64
				started, running int32
			}{{"a follower", 0, 0, 0}, {"elected", 3, 2, 2}, {"still leading", 3, 2, 2}, {"elected again at once", 5, 4, 2}, {"deposed", 0, 4, 0}, {"elected", 8, 6, 2}} {
				term.Store(step.term)
				time.Sleep(time.Second)
				if started.Load() != step.started || running.Load() != step.running {
					t.Errorf("%s: %d started and %d run, want %d and %d", step.what, started.Load(), running.Load(), step.started, step.running)
				}
			}
		}()
		leader.New(term.Load).Run(ctx, duty, duty)
		if n := running.Load(); n != 0 {
			t.Errorf("%d duties outlive the loop", n)
		}
	})
}

// Rule T3: the time as leader begins anew after an election, and after a pause for those
// duties that don't tolerate its length.
func TestT3_LeadershipBeginsAnewAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var term atomic.Uint64
		var pause atomic.Int64
		loop := leader.New(func() uint64 {
			time.Sleep(time.Duration(pause.Swap(0)))
			return term.Load()
		})
		go loop.Run(t.Context())
		const s = time.Second
		for _, step := range []struct {
			what            string
			term            uint64
			pause, wait     time.Duration
			strict, lenient time.Duration // led without a pause above 0.1 s, and above 3 s
		}{
			{"a follower", 0, 0, 60 * s, 0, 0},
			{"elected", 1, 0, 60 * s, 60 * s, 60 * s},
			{"a short pause", 1, s, 10 * s, 9 * s, 70 * s},
			{"within a long pause", 1, 20 * s, 10 * s, 0, 0},
			{"after it", 1, 0, 40 * s, 30 * s, 30 * s},
			{"a short pause after the long one", 1, s, 10 * s, 9 * s, 40 * s},
			{"elected again", 2, 0, 5 * s, 5 * s, 5 * s},
			{"deposed", 0, 0, 5 * s, 0, 0},
		} {
			term.Store(step.term)
			pause.Store(int64(step.pause))
			time.Sleep(step.wait)
			if strict, lenient := time.Since(loop.Since(s/10)).Round(s), time.Since(loop.Since(3*s)).Round(s); strict != step.strict || lenient != step.lenient {
				t.Errorf("%s: led for %s and %s, want %s and %s", step.what, strict, lenient, step.strict, step.lenient)
			}
		}
	})
}
