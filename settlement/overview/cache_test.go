package overview

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The clock is synctest's, so the waits are exact.
func TestCacheBoundsTheWaitForASourceThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c cache[string, int]
		answers := make(chan int)
		ask := func(want int, wantErr error, wantWait time.Duration) {
			t.Helper()
			began := time.Now()
			got, err := c.ask(defaultTiming, "key", func(ctx context.Context) (int, error) {
				select {
				case n := <-answers:
					return n, nil
				case <-ctx.Done():
					return 0, ctx.Err()
				}
			})(t.Context())
			if got != want || !errors.Is(err, wantErr) || time.Since(began) != wantWait {
				t.Errorf("got %d, %v after %s, want %d, %v after %s", got, err, time.Since(began), want, wantErr, wantWait)
			}
		}
		ask(0, errSlow, time.Second)
		ask(0, errSlow, 0) // the same fetch, whose time is up
		answers <- 7
		time.Sleep(9 * time.Second)
		ask(7, nil, 0) // it took long, so it is fresh for long
		time.Sleep(2 * time.Second)
		ask(7, nil, defaultTiming.waitStale)
		time.Sleep(fetchTimeout)
		ask(0, context.DeadlineExceeded, 0)
	})
}
