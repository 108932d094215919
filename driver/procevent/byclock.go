package procevent

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
)

// pfForkNoExec is PF_FORKNOEXEC: the process has executed nothing since its fork.
// The kernel keeps it readable until the process has been waited for.
const pfForkNoExec = 0x40

// execPollEvery is the polling interval where no connector reports execs.
const execPollEvery = 200 * time.Microsecond

// execByPolling waits for the exec without the connector. Without BPF too, the stamp is the last
// moment at which the process hadn't executed yet. An exec before Watch is then indistinguishable
// from one now, and counts as one.
func (w *Watcher) execByPolling(timeout time.Duration) (Stamp, error) {
	before := machine.Mono()
	for deadline := time.Now().Add(timeout); ; {
		fds := []unix.PollFd{{Fd: int32(w.pidfd), Events: unix.POLLIN}}
		wait := unix.NsecToTimespec(int64(execPollEvery))
		if _, err := unix.Ppoll(fds, &wait, nil); err != nil && !errors.Is(err, unix.EINTR) {
			return Stamp{}, fmt.Errorf("wait for an exec of %d: %w", w.pid, err)
		}
		now := machine.Mono()
		if ns := w.execByBPF(); ns != 0 {
			w.closeExec()
			return Stamp{MonoNs: ns, Source: SourceBPF}, nil
		}
		if w.exec == nil && !executedNothing(w.pid) {
			return Stamp{MonoNs: before, Source: SourceClock}, nil
		}
		if fds[0].Revents != 0 {
			return Stamp{}, ErrDied
		}
		if time.Now().After(deadline) {
			return Stamp{}, ErrTimeout
		}
		before = now
	}
}

// executedNothing reports whether a process has certainly not called exec since its fork.
func executedNothing(pid int) bool {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return false
	}
	// The name, in parentheses, may hold anything; the flags are the seventh after it.
	fields := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])
	if len(fields) < 7 {
		return false
	}
	flags, err := strconv.ParseUint(string(fields[6]), 10, 64)
	return err == nil && flags&pfForkNoExec != 0
}
