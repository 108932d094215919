package devcluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/dirlock"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

// ownerFile stands for the file that says whether a cluster is in use.
const ownerFile = "owner"

// What a killed cluster left is ended and removed by the next one; one whose
// process lives is left alone.
func TestAbandonedClustersAreEnded(t *testing.T) {
	parent := t.TempDir()
	// cluster makes a directory with a daemon that has a file of it open, or
	// nothing but its name in the environment.
	cluster := func(name string) (dir string, daemon *exec.Cmd) {
		t.Helper()
		dir = filepath.Join(parent, "joule-demo-"+name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		log, err := os.Create(filepath.Join(dir, "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		daemon = exec.Command("sleep", "600")
		if name == "lives" {
			daemon.Env = append(os.Environ(), tmpVariable+filepath.Join(dir, tmpDir))
		} else {
			daemon.Stdout = log
		}
		if err := daemon.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = daemon.Process.Kill() })
		return dir, daemon
	}
	lives, livesOn := cluster("lives")
	owner := testkit.Must(dirlock.Hold(lives))
	other, otherOn := cluster("other")
	testkit.NoError(t, testkit.Must(dirlock.Hold(other)).Close())
	unclear, unclearOn := cluster("unclear")

	// Nomad leaves mounts in directories that are named as the tasks are.
	if secrets := filepath.Join(other, "main task", "secrets"); testneeds.WhyNotRoot() == nil {
		if err := errors.Join(os.MkdirAll(secrets, 0o755), unix.Mount("tmpfs", secrets, "tmpfs", 0, "")); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(secrets, unix.MNT_DETACH) })
	}

	check := func(dir string, daemon *exec.Cmd, gone bool) {
		t.Helper()
		ended := make(chan struct{})
		go func() { _ = daemon.Wait(); close(ended) }()
		if gone {
			select {
			case <-ended:
			case <-time.After(10 * time.Second):
				t.Errorf("%s: its daemon runs on", dir)
			}
		} else if !running(daemon.Process.Pid) {
			t.Errorf("%s: its daemon was ended", dir)
		}
		if _, err := os.Stat(dir); (err != nil) != gone {
			t.Errorf("%s: got %v, want it gone: %t", dir, err, gone)
		}
	}
	own := filepath.Join(parent, "joule-demo-own")
	testkit.NoError(t, os.Mkdir(own, 0o700))
	ownLock := testkit.Must(dirlock.Hold(own))
	t.Cleanup(func() { testkit.NoError(t, ownLock.Close()) })
	testkit.NoError(t, endAbandoned(parent))
	check(lives, livesOn, false)
	check(unclear, unclearOn, false)
	check(other, otherOn, true)
	testkit.NoError(t, owner.Close())
	testkit.NoError(t, endAbandoned(parent))
	if running(livesOn.Process.Pid) {
		t.Error("the daemon of a cluster whose process was killed runs on")
	}
	if _, err := os.Stat(lives); err == nil {
		t.Error("a cluster whose process was killed is still there")
	}
	if _, err := os.Stat(own); err != nil {
		t.Errorf("our own was removed: %v", err)
	}
}

func TestProcessesThatStartDuringACleanUpAreEndedToo(t *testing.T) {
	dir := t.TempDir()
	log := testkit.Must(os.Create(dir + "/log"))
	r, w, err := os.Pipe()
	testkit.NoError(t, err)
	daemon := exec.Command("sh", "-c", "for i in $(seq 200); do sleep 600 & echo; done")
	daemon.Stdout, daemon.Stderr = w, log
	daemon.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	testkit.NoError(t, errors.Join(daemon.Start(), w.Close(), log.Close()))
	t.Cleanup(func() {
		_ = unix.Kill(-daemon.Process.Pid, unix.SIGKILL)
		_ = daemon.Wait()
		_ = r.Close()
	})

	testkit.Must(r.Read(make([]byte, 1)))
	testkit.NoError(t, killBelow(dir))
	testkit.NoError(t, r.SetReadDeadline(time.Now().Add(10*time.Second)))
	if _, err := io.ReadAll(r); err != nil {
		t.Errorf("a process still has the pipe open: %v", err)
	}
}

// A cluster that starts reads the owner files of the others, and several processes may remove one directory at once.
func TestACleanUpIgnoresFilesThatAreOpenOnlyForReading(t *testing.T) {
	for _, c := range []struct {
		name, file string
		flag       int
		want       unix.Signal
	}{
		{"reads the owner", ownerFile, os.O_RDONLY, unix.SIGTERM},
		{"lists a directory", "logs", os.O_RDONLY, unix.SIGTERM},
		{"reads a log", "logs/nomad", os.O_RDONLY, unix.SIGTERM},
		{"writes a log", "logs/nomad", os.O_WRONLY, unix.SIGKILL},
		{"reads and writes", "logs/nomad", os.O_RDWR, unix.SIGKILL},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			testkit.WriteFile(t, filepath.Join(dir, ownerFile), "")
			testkit.NoError(t, os.Mkdir(filepath.Join(dir, "logs"), 0o700))
			testkit.NoError(t, os.WriteFile(filepath.Join(dir, "logs", "nomad"), nil, 0o600))
			file := testkit.Must(os.OpenFile(filepath.Join(dir, c.file), c.flag, 0))
			other := exec.Command("sleep", "600")
			other.Stdin = file
			testkit.NoError(t, errors.Join(other.Start(), file.Close()))

			err := removeCluster(dir)
			_ = other.Process.Signal(unix.SIGTERM) // it may have been killed
			_ = other.Wait()                       // its status is checked below
			testkit.NoError(t, err)
			status, _ := other.ProcessState.Sys().(syscall.WaitStatus)
			if status.Signal() != c.want {
				t.Errorf("the other process got the signal %q, want %q", status.Signal(), c.want)
			}
		})
	}
}

// The supervisor holds the lock while its child stops the cluster.
func TestACleanUpIgnoresTheHolderOfTheLock(t *testing.T) {
	dir := t.TempDir()
	lock := testkit.Must(dirlock.Hold(dir))
	t.Cleanup(func() { testkit.NoError(t, lock.Close()) })
	if uses("/proc/self", dir) {
		t.Error("the holder of the lock counts as a process of the cluster")
	}
}

// A user may follow a log with tail -f, or give a file of the cluster to another program.
func TestACleanUpIgnoresAProcessThatOnlyNamesAFile(t *testing.T) {
	dir := t.TempDir()
	log := filepath.Join(dir, "log")
	testkit.WriteFile(t, log, "a line\n")
	tail := exec.Command("tail", "-f", log)
	out := testkit.Must(tail.StdoutPipe())
	testkit.NoError(t, tail.Start())
	testkit.Must(out.Read(make([]byte, 1)))

	err := removeCluster(dir)
	_ = tail.Process.Signal(unix.SIGTERM) // it may have been killed
	_ = tail.Wait()                       // its status is checked below
	testkit.NoError(t, err)
	status, _ := tail.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signal() != unix.SIGTERM {
		t.Errorf("tail got the signal %q from the clean-up", status.Signal())
	}
}

// A task without a container has neither the cluster's TMPDIR nor a cgroup, and need not write to any file.
func TestACleanUpEndsTheChildrenOfADaemon(t *testing.T) {
	dir := t.TempDir()
	log := testkit.Must(os.Create(dir + "/log"))
	r, w, err := os.Pipe()
	testkit.NoError(t, err)
	daemon := exec.Command("sh", "-c", "sh -c 'echo; exec sleep 600' 2>&1 & wait")
	daemon.Stdout, daemon.Stderr = w, log
	daemon.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	testkit.NoError(t, errors.Join(daemon.Start(), w.Close(), log.Close()))
	t.Cleanup(func() {
		_ = unix.Kill(-daemon.Process.Pid, unix.SIGKILL)
		_ = daemon.Wait()
		_ = r.Close()
	})

	testkit.Must(r.Read(make([]byte, 1)))
	testkit.NoError(t, killBelow(dir))
	testkit.NoError(t, r.SetReadDeadline(time.Now().Add(10*time.Second)))
	if _, err := io.ReadAll(r); err != nil {
		t.Errorf("the child still has the pipe open: %v", err)
	}
}

// A starting cluster closes an owner file, and a socket takes its descriptor's number. Sockets are open for writing.
func TestAReusedDescriptorDoesNotCountAsWritten(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, ownerFile), "")
	other := testkit.Must(unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	t.Cleanup(func() { testkit.NoError(t, unix.Close(other)) })
	for range 500 {
		fd := testkit.Must(unix.Open(filepath.Join(dir, ownerFile), unix.O_RDONLY|unix.O_CLOEXEC, 0))
		reused := make(chan error, 1)
		go func() { reused <- unix.Dup3(other, fd, unix.O_CLOEXEC) }()
		counted := false
		for len(reused) == 0 && !counted {
			counted = writesBelow(fmt.Sprint("/proc/self/fd/", fd), dir)
			runtime.Gosched()
		}
		testkit.NoError(t, <-reused, unix.Close(fd))
		if counted {
			t.Fatal("the file counts as open for writing")
		}
	}
}
