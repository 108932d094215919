package procevent

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/procevent/tracetest"
	"github.com/joulecloud/joule/tools/testneeds"
)

// The main goroutine of the helper modes stays on the leader thread.
func init() {
	if len(os.Args) > 1 && (os.Args[1] == "threads" || os.Args[1] == "gate") {
		runtime.LockOSThread()
	}
}

// threads is a task whose leader thread doesn't live or exec as usual.
func threads(mode string) {
	switch mode {
	case "leader-exits-first":
		go func() {
			for !leaderHasExited() {
				time.Sleep(time.Millisecond)
			}
			time.Sleep(40 * time.Millisecond)
			if err := os.WriteFile(os.Args[3], fmt.Append(nil, machine.Mono()), 0o600); err != nil {
				os.Exit(9)
			}
			os.Exit(3)
		}()
		_, _, _ = unix.RawSyscall(unix.SYS_EXIT, 0, 0, 0) // this thread only
	case "other-thread-execs":
		go func() {
			runtime.LockOSThread()
			_ = unix.Exec("/bin/sleep", []string{"sleep", "0.03"}, nil)
			os.Exit(9)
		}()
		time.Sleep(time.Minute)
	}
	os.Exit(8)
}

func leaderHasExited() bool {
	stat, err := os.ReadFile("/proc/self/stat")
	return err == nil && bytes.Contains(stat, []byte(") Z "))
}

func TestLeaderThreadExitsFirst(t *testing.T) {
	testneeds.Root(t)
	obs := tracetest.New(t)
	lastSign := filepath.Join(t.TempDir(), "last") // the last thread writes the time there before it exits
	cmd, open := gated(t, "/proc/self/exe", "threads", "leader-exits-first", lastSign)
	w, err := Watch(cmd.Process.Pid, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	open()
	if _, err := w.Exec(5 * time.Second); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	end, now := w.Exit(), machine.Mono()
	if got := cmd.ProcessState.ExitCode(); got != 3 {
		t.Fatalf("got exit code %d, want 3", got)
	}
	var leader int64
	for _, e := range obs.Events(t, cmd.Process.Pid) {
		if !e.Exec {
			leader = e.MonoNs
			if e.GroupDead {
				t.Fatal("the leader was the last thread to exit")
			}
		}
	}
	if after := time.Duration(end.MonoNs - leader); after < 40*time.Millisecond {
		t.Errorf("got an exit %v after the leader's, want the last thread's, 40 ms after it", after)
	}
	b, err := os.ReadFile(lastSign)
	if err != nil {
		t.Fatal(err)
	}
	alive, err := strconv.ParseInt(string(b), 10, 64)
	if err != nil || end.MonoNs < alive || end.MonoNs > now {
		t.Errorf("got an exit at %d, want the last thread's, from %d to %d (%v)", end.MonoNs, alive, now, err)
	}
	if !end.Kernel() {
		t.Errorf("got source %q, want the kernel's", end.Source)
	}
}

func TestExecByAnotherThread(t *testing.T) {
	testneeds.Root(t)
	obs := tracetest.New(t)
	d, _, src := watchOnce(t, obs, Options{}, "/proc/self/exe", "threads", "other-thread-execs")
	t.Logf("exec off by %v, exit (%s) off by %v", d.exec, src, d.exit)
	if max(d.exec.Abs(), d.exit.Abs()) > time.Millisecond {
		t.Errorf("got exec off by %v, exit off by %v, want within 1 ms", d.exec, d.exit)
	}
}

func TestExitOfAForkingTask(t *testing.T) {
	testneeds.Root(t)
	obs := tracetest.New(t)
	d, _, _ := watchOnce(t, obs, Options{}, "/bin/sh", "-c", "sleep 0.05 & /bin/true; exec /bin/sleep 0.01")
	if max(d.exec.Abs(), d.exit.Abs()) > time.Millisecond {
		t.Errorf("got exec off by %v, exit off by %v, want within 1 ms", d.exec, d.exit)
	}
}
