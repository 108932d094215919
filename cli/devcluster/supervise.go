package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/dirlock"
)

// The supervisor's messages to the process that runs the cluster.
const (
	dirVariable     = "JOULE_CLUSTER_DIR"
	reducedVariable = "JOULE_CLUSTER_REDUCED"
	// errorFD is the pipe on which that process returns its error.
	errorFD = 3
)

const (
	nobody = 65534
	// killWait bounds the wait for killed processes to end.
	killWait = 10 * time.Second
)

// Supervise examines the machine, and calls body with a new directory for a cluster.
//
// If this program is joule, it starts itself again and calls body in the child. It then outlives
// any crash of body, and ends every process and mount that the cluster has left.
func (p *Programs) Supervise(ctx context.Context, prefix string, body func(dir string) error) error {
	if dir := os.Getenv(dirVariable); dir != "" {
		p.Reduced = os.Getenv(reducedVariable)
		return runSupervised(dir, body)
	}
	if err := p.examine(ctx); err != nil {
		return err
	}
	dir, err := makeStateDir(prefix)
	if err != nil {
		return err
	}
	lock, err := dirlock.Hold(dir)
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	defer func() { _ = lock.Close() }()
	// This comes before body chooses ports, because a killed cluster's daemons still have theirs.
	if err := endAbandoned(filepath.Dir(dir)); err != nil {
		return errors.Join(fmt.Errorf("end what a killed cluster left: %w", err), os.RemoveAll(dir))
	}
	self, err := os.Executable()
	if err == nil && self == p.Joule {
		err = p.runChild(ctx, dir)
	} else {
		err = body(dir)
	}
	return errors.Join(err, removeCluster(dir))
}

// runSupervised is the child's side of Supervise.
func runSupervised(dir string, body func(dir string) error) error {
	unix.CloseOnExec(errorFD)
	supervisor := os.NewFile(errorFD, "supervisor")
	// A dying supervisor causes one SIGTERM for each of its threads, and its output may be gone too.
	// Neither may end this process before it has stopped the cluster.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGPIPE)
	parent := os.Getppid()
	err := body(dir)
	if os.Getppid() != parent {
		_ = os.RemoveAll(dir) // the supervisor was killed, and nobody is left to tell of an error
	}
	if err == nil {
		return nil
	}
	if _, writeErr := io.WriteString(supervisor, err.Error()); writeErr != nil {
		return err
	}
	return nil
}

// runChild runs this program again, and returns when all its descendants have ended.
func (p *Programs) runChild(ctx context.Context, dir string) error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("adopt the cluster's processes: %w", err)
	}
	// The parent-death signal comes when the starting thread ends, so keep that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	child, err := p.startChild(dir, w)
	_ = w.Close() // the child has its own
	if err != nil {
		return err
	}
	stopForwarding := context.AfterFunc(ctx, func() { _ = child.Signal(syscall.SIGTERM) })
	defer stopForwarding()
	message := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(r)
		message <- text
	}()
	status, err := reapUntil(child.Pid)
	if err := errors.Join(err, killDescendants()); err != nil {
		return err
	}
	if text := <-message; len(text) > 0 {
		return errors.New(string(text))
	}
	if status.Signaled() {
		return fmt.Errorf("the cluster's main process was ended by %s; everything is stopped", unix.SignalName(status.Signal()))
	}
	if status.ExitStatus() != 0 {
		return fmt.Errorf("the cluster's main process failed with exit code %d; everything is stopped", status.ExitStatus())
	}
	return nil
}

func (p *Programs) startChild(dir string, errorPipe *os.File) (*os.Process, error) {
	cmd := exec.Command(p.Joule, os.Args[1:]...)
	cmd.Env = append(os.Environ(), dirVariable+"="+dir, reducedVariable+"="+p.Reduced)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.ExtraFiles = []*os.File{errorPipe}
	// In a session of its own the child gets Ctrl-C once, from the supervisor.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM}
	if p.Reduced == "" || os.Geteuid() != 0 {
		err := cmd.Start()
		return cmd.Process, err
	}
	// As root, a Nomad client mounts a tmpfs for each task, which a container's root may not do.
	// The capability keeps a checkout below /root reachable. It takes effect only after the exec,
	// which therefore needs a path to this program that doesn't lead through the checkout.
	cmd.Path = "/proc/self/exe"
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_DAC_OVERRIDE}
	err := os.Chown(dir, nobody, nobody)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("this root can neither run containers (%s) nor become the user nobody (%w): run the command as an ordinary user", p.Reduced, err)
	}
	return cmd.Process, nil
}

// reapUntil reaps children, adopted ones included, until the process pid has ended.
func reapUntil(pid int) (unix.WaitStatus, error) {
	for {
		var status unix.WaitStatus
		got, err := unix.Wait4(-1, &status, 0, nil)
		if got == pid {
			return status, nil
		}
		if err != nil && !errors.Is(err, unix.EINTR) {
			return status, fmt.Errorf("wait for the cluster's main process: %w", err)
		}
	}
}

// killDescendants kills and reaps all descendants of this process, which is a subreaper.
func killDescendants() error {
	ctx, cancel := context.WithTimeout(context.Background(), killWait)
	defer cancel()
	return poll(ctx, "the cluster's processes to end", func() error {
		for {
			if pid, _ := unix.Wait4(-1, nil, unix.WNOHANG, nil); pid <= 0 {
				break
			}
		}
		left := withDescendants([]int{os.Getpid()})[1:]
		if len(left) == 0 {
			return nil
		}
		for _, pid := range left {
			_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
			thawV1(pid)
		}
		return fmt.Errorf("processes %v are alive", left)
	})
}
