package shim

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/statefile"
)

// earlyArg makes a shim wait on its stdin until it is told to begin. Until then it writes
// no state, and it exits if its parent does.
const earlyArg = "early"

// The handshake on that stdin: the shim is waiting; the spec is written.
const (
	earlyWaiting = 't'
	earlyBegin   = 'b'
)

// unassigned is a shim process that has no task yet.
type unassigned struct {
	cmd   *exec.Cmd
	pidfd int
}

// start starts a shim, detached from the caller.
func start(shimPath, dir string, stdin *os.File, args ...string) (*unassigned, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the task's directory: %w", err)
	}
	out, err := os.OpenFile(filepath.Join(dir, LogFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the shim's log: %w", err)
	}
	defer func() { _ = out.Close() }()
	s := &unassigned{cmd: exec.Command(shimPath, append([]string{dir}, args...)...), pidfd: -1}
	s.cmd.Dir = "/"
	s.cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	s.cmd.Stdout, s.cmd.Stderr = out, out
	if stdin != nil {
		s.cmd.Stdin = stdin
	}
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, PidFD: &s.pidfd}
	if err := s.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start shim: %w", err)
	}
	return s, nil
}

// kill kills and reaps the shim.
func (s *unassigned) kill() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	if s.pidfd >= 0 {
		_ = unix.Close(s.pidfd)
	}
}

// Early is a shim that is started while its task is still being prepared.
type Early struct {
	*unassigned
	conn *os.File
}

// StartEarly starts a shim ahead of time; the caller must call Launch or Cancel. On failure
// it returns nil, whose Launch starts a shim in the ordinary way.
func StartEarly(shimPath, dir string) *Early {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	_ = unix.SetNonblock(ends[0], true) // else a thread waits
	ours, theirs := os.NewFile(uintptr(ends[0]), "shim"), os.NewFile(uintptr(ends[1]), "stdin")
	defer func() { _ = theirs.Close() }()
	s, err := start(shimPath, dir, theirs, earlyArg)
	if err != nil {
		_ = ours.Close()
		return nil
	}
	return &Early{s, ours}
}

// Cancel ends the shim.
func (e *Early) Cancel() {
	if e != nil {
		_ = e.conn.Close()
		e.kill()
	}
}

// begin tells the shim to begin. If the handshake fails, as with an older release's shim,
// it kills the shim and returns false.
func (e *Early) begin() bool {
	defer func() { _ = e.conn.Close() }()
	var msg [1]byte
	if _, err := io.ReadFull(e.conn, msg[:]); err == nil && msg[0] == earlyWaiting {
		if _, err := e.conn.Write([]byte{earlyBegin}); err == nil {
			return true
		}
	}
	e.kill()
	return false
}

// awaitBegin is the shim's side of the handshake. It returns false if the shim should exit.
func awaitBegin() bool {
	msg := [1]byte{earlyWaiting}
	if _, err := os.Stdin.Write(msg[:]); err != nil {
		return false
	}
	if _, err := io.ReadFull(os.Stdin, msg[:]); err != nil || msg[0] != earlyBegin {
		return false
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return false
	}
	defer func() { _ = null.Close() }()
	return unix.Dup3(int(null.Fd()), 0, 0) == nil
}

// Launch starts a shim, detached from the caller, for a new task in dir, which
// it makes. The shim and the task live on when the caller dies; ctx only keeps
// one from being started.
func Launch(ctx context.Context, shimPath, dir string, spec *Spec) (*Proc, error) {
	return (*Early)(nil).Launch(ctx, shimPath, dir, spec)
}

// Launch is like the function Launch, but uses the waiting shim. e may be nil.
func (e *Early) Launch(ctx context.Context, shimPath, dir string, spec *Spec) (*Proc, error) {
	p, err := newLaunch(ctx, dir, spec)
	if err != nil {
		e.Cancel()
		return nil, err
	}
	var s *unassigned
	if e != nil && e.begin() {
		s = e.unassigned
	} else if s, err = start(shimPath, dir, nil); err != nil {
		return nil, err
	}
	// The shim isn't reaped yet, so the pid is valid even if it has exited. The shim writes the
	// same identity to disk itself.
	p.shim, err = identify(s.cmd.Process.Pid)
	if err == nil && s.pidfd < 0 {
		s.pidfd, err = unix.PidfdOpen(s.cmd.Process.Pid, 0)
	}
	if err != nil {
		s.kill()
		return nil, err
	}
	go func() {
		waitPidfd(s.pidfd)
		_ = s.cmd.Wait() // how the shim itself ended tells nothing that exit.json doesn't
		close(p.done)
	}()
	return p, nil
}

// newLaunch writes the spec to dir. It fails if a shim was launched there before. A second shim would run the command again
// under the same lease.
func newLaunch(ctx context.Context, dir string, spec *Spec) (*Proc, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the task's directory: %w", err)
	}
	if _, err := os.Stat(filepath.Join(dir, ProcessFile)); err == nil {
		return nil, fmt.Errorf("launch shim in %q: there was one already: %w", dir, os.ErrExist)
	}
	p, err := newProc(dir, spec)
	if err == nil {
		err = statefile.Put(filepath.Join(dir, SpecFile), spec)
	}
	return p, err
}
