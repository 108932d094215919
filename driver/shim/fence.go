package shim

import (
	"context"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
)

const (
	// termEveryMs is how often the shim polls the term when no event signals a change: while
	// the task runs without a term (a standby that isn't ready yet), on cgroup v1, and as a
	// safeguard after the term has ended.
	termEveryMs = 100
	noTimeout   = -1 // wait for an event
	// holdWait bounds one attempt to freeze the task, so that the term is checked again.
	holdWait = 50 * time.Millisecond
)

// fence freezes the task whenever its term ends, for as long as the shim lives. Once the
// command runs, only hostd thaws it, since only hostd knows whether the task has a slot.
// Before that hostd has no task to thaw, so the shim thaws it when the term is renewed.
func (s *shim) fence(t *Term) {
	timer, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		s.log.Printf("no timer for the task's term, which is looked at now and then: %v", err)
		timer = -1 // which poll leaves alone
	}
	events, err := s.procs.Events()
	if err != nil {
		s.log.Printf("no events of the task's cgroup, which is looked at now and then: %v", err)
	}
	fds := []unix.PollFd{{Fd: int32(timer), Events: unix.POLLIN}, {Fd: -1, Events: unix.POLLPRI}}
	if events != nil {
		fds[1].Fd = int32(events.Fd())
	}
	for {
		// Events are discarded before the state is read. In the other order, a thaw between the two steps would be lost, and
		// the shim would sleep while the task runs without a timer.
		discardEvents(timer, events)
		wait := s.enforceTerm(t, timer)
		if timer < 0 || events == nil {
			wait = termEveryMs
		}
		if _, err := unix.Poll(fds, wait); err != nil && !errors.Is(err, unix.EINTR) {
			s.log.Printf("wait for the end of the task's term: %v", err)
			<-time.After(termEveryMs * time.Millisecond)
		}
	}
}

// enforceTerm freezes the task if its term has ended, and otherwise sets the timer for the
// term's end. It returns the poll timeout in ms.
func (s *shim) enforceTerm(t *Term, timer int) int {
	until := t.Until()
	if !s.began.Load() && (until == 0 || until > machine.Boot()) && t.StoppedAt() != 0 {
		if err := errors.Join(t.Thawed(), s.procs.Thaw()); err != nil {
			s.log.Printf("the task's term goes on: %v", err)
		}
	}
	if until == 0 {
		if frozen, err := s.procs.Frozen(); err == nil && frozen {
			return noTimeout // hostd sets the term before it thaws the task
		}
		return termEveryMs
	}
	if until > machine.Boot() {
		when := unix.ItimerSpec{Value: unix.NsecToTimespec(until)}
		if unix.TimerfdSettime(timer, unix.TFD_TIMER_ABSTIME, &when, nil) != nil {
			return termEveryMs
		}
		return noTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), holdWait)
	defer cancel()
	// Unlike Freeze, Hold doesn't thaw when its time is up. One process that can't stop yet would otherwise let all the
	// others run past the slot lease.
	err := s.procs.Hold(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return 0 // some process can't be stopped yet
	case err == nil && t.StoppedAt() == 0 && t.Until() == until:
		s.log.Printf("the task's term has ended: it is frozen")
		if err := t.store(termStopped, machine.Mono()); err != nil {
			s.log.Printf("%v", err)
		}
	}
	return termEveryMs
}

// discardEvents clears pending timer and cgroup events. enforceTerm reads the state itself.
func discardEvents(timer int, events *os.File) {
	var buf [256]byte
	_, _ = unix.Read(timer, buf[:])
	if events != nil {
		_, _ = unix.Pread(int(events.Fd()), buf[:], 0)
	}
}
