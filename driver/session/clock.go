package session

import (
	"fmt"
	"net/http"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// ClockMax is how far a host's clock may be from a settlement server's: beyond it
// the server refuses the host's requests, for leases too.
const ClockMax = 5 * time.Minute

// serverClock pairs a server's time with the time since boot at which it was read. Counting
// from there is immune to steps of the host's wall clock.
type serverClock struct {
	date time.Time
	at   time.Duration // since boot
}

func sinceBoot() time.Duration { return time.Duration(machine.Boot()) }

// readClock reads a server's time from the Date header. It returns the zero value if there
// is none.
func readClock(h http.Header) serverClock {
	date, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		return serverClock{}
	}
	return serverClock{date.Add(500 * time.Millisecond), sinceBoot()} // it has whole seconds
}

// offset returns how far now is ahead of the server's clock.
func (c serverClock) offset(now time.Time) time.Duration {
	return now.Round(0).Sub(c.date.Add(sinceBoot() - c.at))
}

// ClockOff returns how far this host's clock is ahead of the server whose clock is closest,
// or 0 if no server has sent its time.
func (s *Sessions) ClockOff() time.Duration {
	var least time.Duration
	known := false
	for _, srv := range s.list() {
		srv.mu.Lock()
		c := srv.clock
		srv.mu.Unlock()
		if c.date.IsZero() {
			continue
		}
		if off := c.offset(s.cfg.Now()); !known || off.Abs() < least.Abs() {
			least, known = off, true
		}
	}
	return least
}

// ClockAdvice is what to do about a clock that is off.
const ClockAdvice = "put the clock right: timedatectl set-ntp true, or chronyc makestep"

// ClockProblem describes a clock offset that is too large for the host to get leases. It
// returns "" for an acceptable one.
func ClockProblem(off time.Duration) string {
	if off.Abs() <= ClockMax {
		return ""
	}
	way := "ahead of"
	if off < 0 {
		way = "behind"
	}
	return fmt.Sprintf("this host's clock is %v %s the settlement servers'", off.Abs().Round(time.Minute), way)
}
