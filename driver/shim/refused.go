package shim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
)

// openMounts opens a container's mount namespace, to keep it alive after the container
// ends. It returns nil on failure.
func openMounts(pid int) *os.File {
	f, err := os.Open(filepath.Join("/proc", strconv.Itoa(pid), "ns", "mnt"))
	if err != nil {
		return nil
	}
	return f
}

// diagnoseExec finds out why the kernel didn't execute a task's command, by repeating the
// exec in the same mount namespace. The runtime writes the reason only to the task's
// stderr, which Nomad doesn't show for a task that never started.
func diagnoseExec(bundle string, mounts *os.File) error {
	c, err := oci.ReadCommand(bundle)
	if err != nil || mounts == nil || tracingForbidden() {
		return errNotExecuted
	}
	result := make(chan error, 1)
	go func() {
		// The thread keeps the mounts, so it ends with this goroutine.
		runtime.LockOSThread()
		result <- errors.Join(unix.Unshare(unix.CLONE_FS), unix.Setns(int(mounts.Fd()), unix.CLONE_NEWNS))
		result <- tryCommand(c)
	}()
	if err := <-result; err != nil {
		return errNotExecuted
	}
	return <-result
}

// tracingForbidden says that this kernel lets nobody trace a process: Yama's strictest
// mode.
func tracingForbidden() bool {
	b, err := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope")
	return err == nil && strings.TrimSpace(string(b)) == "3"
}

// tryCommand executes the command under ptrace, so that none of its instructions runs, and
// returns the kernel's error. The calling thread must be in the task's mount namespace.
func tryCommand(c *oci.Command) error {
	path := lookPath(c)
	// Try as root first. If that works, the cause may be the user's permissions.
	for _, user := range []*syscall.Credential{nil, {Uid: c.UID, Gid: c.GID}} {
		pid, err := syscall.ForkExec(path, c.Args, &syscall.ProcAttr{Dir: c.Dir, Env: c.Env,
			// Traced, it stops before its first instruction.
			Sys: &syscall.SysProcAttr{Ptrace: true, Pdeathsig: unix.SIGKILL, Credential: user}})
		if err == nil {
			err = errors.Join(unix.Kill(pid, unix.SIGKILL), waitGone(pid))
			if err != nil {
				return err
			}
			continue
		}
		return fmt.Errorf("exec %s: %w%s", path, err, hint(path, err))
	}
	return errNotExecuted
}

// hint explains an ambiguous exec error, or returns "".
func hint(path string, err error) string {
	switch {
	case errors.Is(err, unix.ENOENT) && unix.Access(path, unix.F_OK) == nil:
		return ": it is there, but not the interpreter that it names (a script with Windows line ends names one that is nowhere)"
	case errors.Is(err, unix.ENOEXEC):
		return ": not a program for this machine, or a script without an interpreter line"
	}
	return ""
}

// lookPath finds the command as the runtime does.
func lookPath(c *oci.Command) string {
	name := c.Args[0]
	if strings.Contains(name, "/") {
		return name
	}
	for _, kv := range c.Env {
		dirs, ok := strings.CutPrefix(kv, "PATH=")
		if !ok {
			continue
		}
		for _, dir := range filepath.SplitList(dirs) {
			path := filepath.Join(dir, name)
			if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
				return path
			}
		}
	}
	return name
}

func waitGone(pid int) error {
	for {
		var status unix.WaitStatus
		_, err := unix.Wait4(pid, &status, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR), err == nil && status.Stopped():
		default:
			return err
		}
	}
}
