package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/statefile"
)

// runPlain runs the task as a child process, without a container. Its start and end are
// read from the clock, and its CPU time from wait4.
func (s *shim) runPlain() (*Exit, error) {
	if err := errors.Join(<-s.marked, s.awaitPermit(os.Getpid())); err != nil {
		return nil, err
	}
	term, err := s.awaitTerm()
	if err != nil {
		return nil, err
	}
	beganNs := machine.Mono()
	pid, err := s.spawn()
	if err != nil {
		return nil, err
	}
	s.began.Store(true)
	id, err := identify(pid)
	if err != nil {
		return nil, err
	}
	started := &Started{Pid: pid, StartTime: id.StartTime, BootID: id.BootID, ExecMonoNs: beganNs, ExecWallNs: wallOf(beganNs)}
	if err := statefile.Put(filepath.Join(s.dir, StartedFile), started); err != nil {
		return nil, err
	}
	// Proc.Kill withdraws the permit before it looks for processes, so it can't miss this one.
	if s.calledOff() {
		_ = unix.Kill(pid, unix.SIGKILL) // it isn't reaped yet, so it exists
	}
	if term != nil {
		go s.fence(term)
	}
	status, rusage, err := reap(pid)
	if err != nil {
		return nil, err
	}
	exit := exitOf(status, &rusage, machine.Mono())
	exit.CPUUsec = s.reapRest()
	return exit, nil
}

func (s *shim) calledOff() bool {
	permit, err := statefile.Read[Permit](filepath.Join(s.dir, PermitFile))
	return err == nil && !permit.Run
}

// awaitTerm holds a fenced task back while its slot lease has expired. It returns nil for a
// task that isn't fenced.
func (s *shim) awaitTerm() (*Term, error) {
	if !s.spec.Fenced {
		return nil, nil
	}
	term, err := OpenTerm(s.dir)
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(permitTimeout)
	for term.Until() != 0 && term.Until() <= machine.Boot() {
		if s.calledOff() {
			return nil, errCalledOff
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("the task's slot lease wasn't renewed within %v", permitTimeout)
		}
		machine.Sleep(context.Background(), treeEvery)
	}
	return term, nil
}

// spawn starts the command in a session of its own, with pipes to Nomad's logs as its output.
func (s *shim) spawn() (pid int, err error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = null.Close() }()
	files := oci.CreateOptions{Stdin: null, Stdout: null, Stderr: null}
	created, err := s.stdio(&files, oci.HostUser{UID: -1, GID: -1})
	defer closeAll(created)
	if err != nil {
		return 0, err
	}
	// Ambient capabilities belong to a thread, and the task would inherit them.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("drop ambient capabilities: %w", err)
	}
	c := s.spec.Plain
	pid, err = syscall.ForkExec(c.Path, c.Args, &syscall.ProcAttr{
		Dir:   c.Dir,
		Env:   c.Env,
		Files: []uintptr{files.Stdin.Fd(), files.Stdout.Fd(), files.Stderr.Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return 0, fmt.Errorf("command: run %q in %q: %w", c.Path, c.Dir, err)
	}
	return pid, nil
}

// reapRest kills the processes that outlive the first one, as the end of a container does. It
// returns the CPU time of the whole task, or nil if that is unknown.
func (s *shim) reapRest() *uint64 {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	if err := s.procs.WaitEmpty(ctx); err != nil {
		s.log.Printf("kill what is left: %v", err)
		return nil
	}
	for {
		pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil)
		if pid <= 0 && !errors.Is(err, unix.EINTR) {
			break
		}
	}
	var children unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_CHILDREN, &children); err != nil {
		s.log.Printf("final CPU reading: %v", err)
		return nil
	}
	usec := uint64(children.Utime.Nano()+children.Stime.Nano()) / 1000
	return &usec
}
