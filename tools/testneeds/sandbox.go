package testneeds

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/dirlock"
)

// A test binary that runs as root starts itself twice more:
//
//   - The first process makes the sandbox's temporary directory and cgroups, and removes them at the end.
//   - The second is the init of the new namespaces. It sets up their mounts, and reaps orphans.
//     When it ends, the kernel kills what the tests have left, and drops their mounts, links and firewall rules.
//   - The third runs the tests.
const (
	initName = "joule-test-init"
	// dirPrefix is short, because tests put unix sockets below the directory.
	dirPrefix = "jt"
	// insideFile exists only in a sandbox. A variable wouldn't reach the processes that get a clean environment.
	insideFile = "/run/joule-test-sandbox"
	keepFile   = "keep"
)

// Isolate moves root's tests into PID, mount, network and cgroup namespaces of their own, so that they can't
// change the machine or disturb other packages' tests. TestMain calls it before it sets anything up.
// Without root's privileges, it does nothing.
func Isolate() { isolate(unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET) }

// IsolateFiles is Isolate without the PID and network namespaces, for tests
// of the kernel's interfaces that exist only in the machine's own.
func IsolateFiles() { isolate(unix.CLONE_NEWNS) }

// KeepFiles keeps the sandbox's temporary directory after the tests.
func KeepFiles() error {
	if !IsIsolated() {
		return nil
	}
	return os.WriteFile(filepath.Join(os.TempDir(), keepFile), nil, 0o600)
}

// IsIsolated reports whether this process is in a sandbox. It looks once, because a test may mount over /run.
var IsIsolated = sync.OnceValue(func() bool { return exists(insideFile) })

func isolate(namespaces uintptr) {
	if IsIsolated() || WhyNotRoot() != nil {
		return
	}
	// A child is killed when the thread that started it ends, and it inherits that thread's cgroup namespace.
	runtime.LockOSThread()
	run := runSandbox
	if os.Args[0] == initName {
		run = runInit
	}
	code, err := run(namespaces)
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL: the tests' sandbox:", err)
		code = 1
	}
	os.Exit(code)
}

func runSandbox(namespaces uintptr) (code int, err error) {
	for _, dir := range dirlock.Abandoned(os.TempDir(), dirPrefix) {
		_ = removeSandbox(dir) // other tests may be removing it too
	}
	dir, err := os.MkdirTemp("", dirPrefix)
	if err != nil {
		return 0, err
	}
	lock, err := dirlock.Hold(dir)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, removeSandbox(dir), lock.Close()) }()
	// Tests run programs as other users too.
	if err := os.Chmod(dir, os.ModeSticky|0o777); err != nil {
		return 0, err
	}
	if err := os.Setenv("TMPDIR", dir); err != nil {
		return 0, err
	}
	return runSelf(initName, namespaces)
}

func runInit(namespaces uintptr) (int, error) {
	if err := coverMachine(namespaces); err != nil {
		return 0, err
	}
	if err := enterCgroups(os.TempDir()); err != nil {
		return 0, err
	}
	code, err := runSelf("", 0)
	// On cgroup v1, a frozen task would keep this process from ending.
	thaw(cgroupRoot + "/freezer")
	return code, err
}

// runSelf runs this program again with the same arguments, and returns its exit code. name replaces the program's
// own, unless it is empty. runSelf passes signals on, and reaps every other child that ends meanwhile.
func runSelf(name string, namespaces uintptr) (int, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	args := append([]string{cmp.Or(name, self)}, os.Args[1:]...)
	cmd := &exec.Cmd{Path: self, Args: args, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces, Pdeathsig: unix.SIGKILL}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT)
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	go func() {
		for received := range signals {
			_ = cmd.Process.Signal(received) // it may have ended
		}
	}()
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return 0, err
		}
		if pid != cmd.Process.Pid {
			continue
		}
		if status.Signaled() {
			return 0, fmt.Errorf("%s was ended by %s", filepath.Base(args[0]), unix.SignalName(status.Signal()))
		}
		return status.ExitStatus(), nil
	}
}

func removeSandbox(dir string) error {
	if err := removeCgroups(dir); err != nil {
		return err
	}
	if exists(filepath.Join(dir, keepFile)) {
		return nil
	}
	return os.RemoveAll(dir)
}
