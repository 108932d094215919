// Package leader runs the duties of the Raft leader, which are the packages below this
// one. It starts them when this server is elected and cancels their context when it is
// deposed, so no duty asks whether it leads.
//
// It also detects pauses of the server. After one, heartbeats wait unread in the server's
// own queues and every host seems silent. Duties that judge silence therefore count only
// the time since the election or the last pause (rule T3).
package leader

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Duty is work that only the leader does. It returns when ctx ends, and is called again,
// never concurrently, each time this server is elected.
type Duty func(ctx context.Context)

// pollInterval is how often the loop reads the Raft term.
const pollInterval = 20 * time.Millisecond

// Loop follows this server's leadership.
type Loop struct {
	raftTerm func() uint64

	mu      sync.Mutex
	elected time.Time // zero: this server doesn't lead
	polled  time.Time
	pauses  []pause // since the election; each is shorter than those before it
}

// pause is a time by which a poll came late.
type pause struct {
	length time.Duration
	end    time.Time
}

// New returns a loop. raftTerm returns the Raft term in which this server leads, or 0.
// The time for which it blocks counts as a pause.
func New(raftTerm func() uint64) *Loop { return &Loop{raftTerm: raftTerm} }

// Run runs the duties whenever this server leads. It returns once ctx has ended and
// the duties have returned.
func (l *Loop) Run(ctx context.Context, duties ...Duty) {
	for ok := true; ok; ok = waitForPoll(ctx) {
		if term := l.raftTerm(); term != 0 {
			l.lead(ctx, term, duties)
		}
	}
}

// lead runs the duties for one Raft term. A server that is deposed and elected again
// between two polls restarts them, because another server may have led in between.
func (l *Loop) lead(ctx context.Context, term uint64, duties []Duty) {
	ctx, cancel := context.WithCancel(ctx)
	l.setElected(time.Now())
	var running sync.WaitGroup
	for _, duty := range duties {
		running.Go(func() { duty(ctx) })
	}
	for waitForPoll(ctx) && l.raftTerm() == term {
		l.recordPoll(time.Now())
	}
	l.setElected(time.Time{})
	cancel()
	running.Wait()
}

// waitForPoll returns false if ctx ends before the next poll is due.
func waitForPoll(ctx context.Context) bool {
	select {
	case <-time.After(pollInterval):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

func (l *Loop) setElected(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.elected, l.polled, l.pauses = at, at, nil
}

// recordPoll records how late a poll came. Earlier pauses that were no longer are
// dropped, since Since would never return them.
func (l *Loop) recordPoll(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	late := now.Sub(l.polled) - pollInterval
	l.pauses = append(slices.DeleteFunc(l.pauses, func(p pause) bool { return p.length <= late }), pause{late, now})
	l.polled = now
}

// Since returns the time from which this server has led without a pause longer than
// pauseMax. It returns the present if the server doesn't lead, or is in such a pause:
// after a SIGSTOP, a duty may wake before the loop does.
func (l *Loop) Since(pauseMax time.Duration) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); l.elected.IsZero() || now.Sub(l.polled)-pollInterval > pauseMax {
		return now
	}
	for _, p := range slices.Backward(l.pauses) {
		if p.length > pauseMax {
			return p.end
		}
	}
	return l.elected
}
