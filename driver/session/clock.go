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

// serverClock is a server's time at a moment of this machine's life, from which the
// time is counted on: the host's own clock may be put forward or back meanwhile.
type serverClock struct {
	date time.Time
	at   time.Duration // since boot
}

func sinceBoot() time.Duration { return time.Duration(machine.Boot()) }

// readClock takes a server's time from its answer; the zero value: it doesn't say.
func readClock(h http.Header) serverClock {
	date, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		return serverClock{}
	}
	return serverClock{date.Add(500 * time.Millisecond), sinceBoot()} // it has whole seconds
}

// off is how far a clock is ahead of the server's.
func (c serverClock) off(now time.Time) time.Duration {
	return now.Round(0).Sub(c.date.Add(sinceBoot() - c.at))
}

// ClockOff is how far this host's clock is ahead of the servers'. Where they differ
// it is that of the nearest; 0 where none has said its time.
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
		if off := c.off(s.cfg.Now()); !known || off.Abs() < least.Abs() {
			least, known = off, true
		}
	}
	return least
}

// ClockAdvice is what to do about a clock that is off.
const ClockAdvice = "put the clock right: timedatectl set-ntp true, or chronyc makestep"

// ClockProblem says that a clock is so far ahead of the servers', or behind them,
// that this host gets no lease; "": it isn't.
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
