package server

import (
	"testing"
	"time"
)

func TestT3_HostsReturnOnce(t *testing.T) {
	var a arrivals
	now := time.Now()
	come := func(hosts int, every time.Duration, want bool) {
		t.Helper()
		for range hosts {
			now = now.Add(every)
			a.note(now)
		}
		if a.ongoing(now) != want {
			t.Errorf("after %d more hosts, one each %v: returning is %t", hosts, every, !want)
		}
	}
	come(returningLeast-1, time.Millisecond, false)
	come(10_000, 5*time.Millisecond, true)
	come(1, returningGap+1, false)
	come(1000, time.Millisecond, false) // a new supplier's
	a = arrivals{}
	come(200, time.Second, false) // a trickle doesn't hold failovers back for good
}
