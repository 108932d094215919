package testkit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStopwatchCountsRunningTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		watch := StartStopwatch(t)
		time.Sleep(time.Second)
		synctest.Wait()
		if got := watch.Elapsed(); got != time.Second {
			t.Errorf("got %v, want 1s", got)
		}
	})
}
