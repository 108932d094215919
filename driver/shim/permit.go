package shim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/statefile"
)

// errCalledOff is why a task ends that was refused its permit.
var errCalledOff = errors.New("the task was called off before its command ran")

// Permit lets the command of a task that awaits it run, or ends the task before
// it does. What follows from its run must be on disk by now.
func (p *Proc) Permit(run bool) error {
	return statefile.Put(filepath.Join(p.dir, PermitFile), &Permit{Run: run})
}

// awaitPermit waits until the first process may execute the command, where that
// wasn't known before.
func (s *shim) awaitPermit(pid int) error {
	if !s.spec.AwaitPermit {
		return nil
	}
	first, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("open pidfd of %d: %w", pid, err)
	}
	defer unix.Close(first)
	fds := []unix.PollFd{{Fd: int32(first), Events: unix.POLLIN}}
	for began := time.Now(); ; {
		// As a rule it is there before the container.
		permit, err := statefile.Read[Permit](filepath.Join(s.dir, PermitFile))
		waited := time.Since(began)
		switch {
		case err == nil && permit.Run:
			return nil
		case err == nil:
			return errCalledOff
		case !errors.Is(err, os.ErrNotExist):
			return err
		case fds[0].Revents != 0:
			return s.whyDied(pid)
		case waited > permitTimeout:
			return fmt.Errorf("nobody let the task's command run for %v", permitTimeout)
		}
		if _, err := unix.Poll(fds, int(lookAgain(waited).Milliseconds())); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("wait for the task's permit: %w", err)
		}
	}
}

// CreatedPidIn is PidIn for a task that may still wait for its permit. It returns
// os.ErrNotExist until the container is created.
func CreatedPidIn(dir string) (func() (int, error), error) {
	id, err := statefile.Read[Process](filepath.Join(dir, CreatedFile))
	if err != nil {
		return nil, err
	}
	return (&Proc{dir: dir, process: id}).Pid, nil
}
