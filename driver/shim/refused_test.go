package shim

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/statefile"
)

// noProbesVariable makes the test's shim call refuseProbes.
const noProbesVariable = "JOULE_TEST_NO_PROBES"

// refuseProbes lets every attempt of this process to attach a BPF program to a tracepoint fail.
func refuseProbes() {
	const load, ifEqual, end = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	filter := []unix.SockFilter{
		{Code: load, K: 0}, // the system call
		{Code: ifEqual, K: unix.SYS_BPF, Jf: 3},
		{Code: load, K: 16}, // its first argument
		{Code: ifEqual, K: unix.BPF_RAW_TRACEPOINT_OPEN, Jf: 1},
		{Code: end, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: end, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		panic(errno)
	}
}

// unstamped has the shim run without BPF, and in a network namespace of its own,
// where the kernel tells nobody of an exec.
func (x *task) unstamped() *Proc {
	x.env.tb.Helper()
	path := filepath.Join(x.dir, "unstamped")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+noProbesVariable+"=1 exec unshare -n "+x.env.as("joule-shim")+` "$@"`+"\n"), 0o755); err != nil {
		x.env.tb.Fatal(err)
	}
	p, err := Launch(x.env.tb.Context(), path, x.dir, x.spec)
	if err != nil {
		x.env.tb.Fatal(err)
	}
	x.env.tb.Cleanup(func() { cleanup(x.env.tb, p) })
	return p
}

// A command that the kernel refuses never ran, whoever stamps, and the reason is the
// kernel's own.
func TestCommandsThatTheKernelRefuses(t *testing.T) {
	e := newEnv(t)
	for _, tt := range []struct {
		name, file, want string
		env              map[string]string
	}{
		{name: "no interpreter", file: "#!/no/bash\n", want: "exec /local/run: no such file or directory"},
		{name: "Windows line ends", file: "#!/bin/sh\r\necho\r\n", want: "exec /local/run: no such file or directory"},
		{name: "no program", file: "\x01\x02", want: "exec /local/run: exec format error"},
		{name: "environment", file: "#!/bin/sh\n", want: "exec /local/run: argument list too long", env: map[string]string{"BIG": strings.Repeat("x", 140_000)}},
	} {
		for how, launch := range map[string]func(*task) *Proc{"stamped": (*task).launch, "clock": (*task).unstamped} {
			t.Run(tt.name+" "+how, func(t *testing.T) {
				x := e.prepare(&oci.Task{Args: []string{"/local/run"}, Env: tt.env})
				if err := os.WriteFile(filepath.Join(x.dir, "local", "run"), []byte(tt.file), 0o755); err != nil {
					t.Fatal(err)
				}
				p := launch(x)
				if exit := wait(t, p); !strings.Contains(exit.Error, tt.want) {
					t.Errorf("got %+v, want an error with %q", exit, tt.want)
				}
				var failed *StartError
				if s, err := p.Started(t.Context()); !errors.As(err, &failed) {
					t.Errorf("got a start %+v, %v, want none", s, err)
				}
			})
		}
	}
}

// Where nobody stamps the exec, a task that ends at once has run all the same.
func TestShortTaskWithoutStamps(t *testing.T) {
	e := newEnv(t)
	x := e.prepare(&oci.Task{Args: []string{"/bin/sh", "-c", "exit 7"}})
	p := x.unstamped()
	if exit := wait(t, p); exit.Code != 7 || exit.Error != "" {
		t.Errorf("got %+v, want code 7", exit)
	}
	if s := started(t, p); s.ExecStamped || time.Since(time.Unix(0, s.ExecWallNs)) > time.Minute {
		t.Errorf("got %+v, want our own clock's start", s)
	}
}

// A task may start and end between two looks at its files: it ran.
func TestStartedAndEndedBetweenTwoLooks(t *testing.T) {
	e := newEnv(t)
	x := e.prepare(&oci.Task{Args: []string{"/bin/true"}})
	t.Cleanup(func() { _ = oci.RemoveBundle(x.spec.Bundle) })
	p, err := newProc(x.dir, x.spec)
	if err != nil {
		t.Fatal(err)
	}
	// Who reads the exit is held up until there is a start, too.
	exit := filepath.Join(x.dir, ExitFile)
	if err := unix.Mkfifo(exit, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() {
		f, err := os.OpenFile(exit, os.O_WRONLY, 0)
		if err != nil {
			t.Error(err)
			return
		}
		if err := statefile.Put(filepath.Join(x.dir, StartedFile), &Started{Pid: 42}); err != nil {
			t.Error(err)
		}
		if _, err := f.WriteString(`{"code":7}`); err != nil {
			t.Error(err)
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}()
	if s, err := p.Started(t.Context()); err != nil || s.Pid != 42 {
		t.Errorf("got %+v, %v, want the start", s, err)
	}
}
