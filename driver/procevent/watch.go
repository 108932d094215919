package procevent

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
)

// Source says where a stamp comes from.
type Source string

// The sources.
const (
	SourceConnector Source = "connector" // the kernel's process connector
	SourceBPF       Source = "bpf"       // the kernel's clock, read at the tracepoint
	SourceTaskstats Source = "taskstats" // the kernel's taskstats
	SourceClock     Source = "clock"     // our own clock, read once we were told
)

// Stamp is a moment on CLOCK_MONOTONIC.
type Stamp struct {
	MonoNs int64
	Source Source
}

// Kernel reports whether the kernel took the stamp itself.
func (s Stamp) Kernel() bool { return s.Source != SourceClock }

// ErrDied is returned when the process died before it executed anything.
var ErrDied = errors.New("the process died before it executed the command")

// ErrTimeout is returned when nothing happened within the time given.
var ErrTimeout = errors.New("no event within the time given")

// Options are what else there is to say of a process.
type Options struct {
	// Cgroup is the directory of the process's own cgroup, whose other processes
	// die with it: see Exit. "": it has none.
	Cgroup string

	// Sources to leave out: for tests and for hosts whose kernel misbehaves.
	NoConnector bool
	NoBPF       bool
	NoTaskstats bool
}

// Watcher hears of one process's exec and exit. It is not safe for concurrent
// use. It must be closed.
type Watcher struct {
	pid     int
	pidfd   int
	conn    *connector
	exec    *probe     // nil: the connector's stamp counts
	exit    exitSource // nil: none but the connector
	shared  bool       // there may be others in its cgroup
	reasons error
}

// Watch subscribes to the events of process pid, a child of the caller or of
// its, that has not executed yet what Exec is to wait for. It costs the process
// nothing. A source that is missing is no error: Missing says why it is.
func Watch(pid int, opt Options) (*Watcher, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("open pidfd of %d: %w", pid, err)
	}
	w := &Watcher{pid: pid, pidfd: fd, shared: opt.Cgroup != ""}
	var noConnector, noExec error
	if !opt.NoConnector {
		w.conn, noConnector = openConnector(pid)
	}
	noExit := w.openExit(opt)
	// If BPF failed for the exit, noExit already says why.
	if w.ExitWordFD() >= 0 {
		w.exec, noExec = openBPFExec(pid)
	}
	// With BPF for both stamps, the connector would only save some polling.
	if noConnector != nil && w.exec == nil {
		w.reasons = fmt.Errorf("process connector: %w", noConnector)
	}
	w.reasons = errors.Join(w.reasons, noExit)
	if noExec != nil {
		w.reasons = errors.Join(w.reasons, fmt.Errorf("bpf for the exec: %w", noExec))
	}
	return w, nil
}

// Stamps reports whether the kernel stamps exec and exit on this host. Where it
// doesn't, our own clock does, once we are told.
func Stamps() bool {
	w, err := Watch(os.Getpid(), Options{})
	if err != nil {
		return false
	}
	defer w.Close()
	return w.conn != nil || w.exec != nil // exits have other sources besides, execs need one of these
}

// exitSource tells when the process exited, once it has been waited for.
type exitSource interface {
	stamp() (monoNs int64, ok bool)
	source() Source
	close()
}

// openExit takes the best source of exits that there is, and says why the better
// ones are not.
func (w *Watcher) openExit(opt Options) (missing error) {
	if !opt.NoBPF {
		x, err := openBPFExit(w.pid, opt.Cgroup)
		if err == nil {
			w.exit = x
			return nil
		}
		missing = errors.Join(missing, fmt.Errorf("bpf: %w", err))
	}
	if !opt.NoTaskstats {
		x, err := openTaskstatsExit(w.pid)
		if err == nil {
			w.exit = x
			return missing
		}
		missing = errors.Join(missing, fmt.Errorf("taskstats: %w", err))
	}
	return missing
}

// Missing says which sources could not be had, and why; nil: all are there.
func (w *Watcher) Missing() error { return w.reasons }

// Exec waits for the process's first exec since Watch and returns its stamp. On
// a host with neither BPF nor the connector that is our own clock's, so the caller
// calls it at the moment when it knows that the process is about to exec. ErrDied:
// the process ended without an exec; ErrTimeout: it did neither in time.
func (w *Watcher) Exec(timeout time.Duration) (Stamp, error) {
	if w.conn == nil {
		return w.execByPolling(timeout)
	}
	fds := []unix.PollFd{
		{Fd: int32(w.conn.fd), Events: unix.POLLIN},
		{Fd: int32(w.pidfd), Events: unix.POLLIN},
	}
	for deadline := time.Now().Add(timeout); ; {
		w.conn.drain()
		if w.conn.exec != 0 {
			s := w.execStamp()
			w.closeExec()      // every exec on the host runs the program
			if w.exit != nil { // exits come from there: hear no more of this one's
				w.conn.close()
				w.conn = nil
			}
			return s, nil
		}
		if fds[1].Revents != 0 {
			return Stamp{}, ErrDied
		}
		left := time.Until(deadline)
		if left <= 0 {
			return Stamp{}, ErrTimeout
		}
		_, err := unix.Poll(fds, int(left.Milliseconds())+1)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return Stamp{}, fmt.Errorf("wait for an exec of %d: %w", w.pid, err)
		}
	}
}

// execStamp returns the best stamp of the exec that the connector has reported. The
// kernel passes the tracepoint before it calls the connector (exec_binprm in fs/exec.c).
func (w *Watcher) execStamp() Stamp {
	if ns := w.execByBPF(); ns != 0 {
		return Stamp{MonoNs: ns, Source: SourceBPF}
	}
	return Stamp{MonoNs: w.conn.exec, Source: SourceConnector}
}

// execByBPF returns the time of the exec, or 0 if BPF has stamped none.
func (w *Watcher) execByBPF() int64 {
	if w.exec == nil {
		return 0
	}
	return int64(loadWord(w.exec.page))
}

func (w *Watcher) closeExec() {
	if w.exec != nil {
		w.exec.close()
		w.exec = nil
	}
}

// connectorLateMax bounds the wait for the connector's exit event, which the
// kernel sends after it has told the parent.
const connectorLateMax = 50 * time.Millisecond

// outliveMax is how long the others of its cgroup may outlive a process unnoticed:
// killed by its end, they need a core to die.
const outliveMax = 20 * time.Millisecond

// Exit returns when the process exited, or the last one of its cgroup where that
// was more than outliveMax later: the first of a pid namespace kills the others
// only once it gets a core, which they can keep from it and work on. The caller
// has waited for the process (wait4) just before. Nothing sleeps on the exit's
// message meanwhile: to be woken by it would take the core from the process in
// the middle of its exit.
func (w *Watcher) Exit() Stamp {
	now := machine.Mono()
	end := w.ownExit(now)
	if last := w.last(now); last.MonoNs-end.MonoNs > int64(outliveMax) {
		return last
	}
	return end
}

// ownExit returns when the process itself exited, by the best source that knows.
func (w *Watcher) ownExit(now int64) Stamp {
	if w.exit != nil {
		if ns, ok := w.exit.stamp(); ok {
			return Stamp{MonoNs: ns, Source: w.exit.source()}
		}
	}
	if w.conn != nil {
		fds := []unix.PollFd{{Fd: int32(w.conn.fd), Events: unix.POLLIN}}
		for deadline := time.Now().Add(connectorLateMax); ; {
			w.conn.drain()
			left := time.Until(deadline)
			if w.conn.exit != 0 || left <= 0 {
				break
			}
			_, _ = unix.Poll(fds, int(left.Milliseconds())+1) // an error: the loop ends by the deadline
		}
		if w.conn.exit != 0 {
			return Stamp{MonoNs: w.conn.exit, Source: SourceConnector}
		}
	}
	return Stamp{MonoNs: now, Source: SourceClock}
}

// last returns when the last one of the cgroup exited, besides the process itself.
// Where the kernel doesn't tell, it was before now, when the process had been
// waited for.
func (w *Watcher) last(now int64) Stamp {
	if x, ok := w.exit.(*bpfExit); ok && x.cgroup != 0 {
		return Stamp{MonoNs: x.others(), Source: SourceBPF}
	}
	if w.shared {
		return Stamp{MonoNs: now, Source: SourceClock}
	}
	return Stamp{}
}

// Close ends the subscriptions.
func (w *Watcher) Close() {
	_ = unix.Close(w.pidfd)
	w.closeExec()
	if w.conn != nil {
		w.conn.close()
	}
	if w.exit != nil {
		w.exit.close()
	}
}
