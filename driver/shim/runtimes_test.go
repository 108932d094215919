package shim

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/oci"
)

// otherRuntime finds a runtime besides runc: on PATH, or as make tools builds it.
func otherRuntime(t *testing.T, name string) string {
	t.Helper()
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	path, err := filepath.Abs("../../build/bin/" + name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Skipf("needs %s", name)
	}
	return path
}

// Every runtime runs tasks by the same contract: exit codes, output, signals,
// what is metered.
func TestOtherRuntimes(t *testing.T) {
	for _, name := range []string{"crun", "runsc"} {
		t.Run(name, func(t *testing.T) {
			path := otherRuntime(t, name)
			e := newEnv(t)
			e.runtime = path
			x := e.prepare(&oci.Task{Args: []string{"/bin/sh", "-c", "echo hello; sleep 0.3; exit 5"}, User: "root"})
			p, err := Launch(t.Context(), e.as("joule-shim"), x.dir, x.spec)
			if err != nil {
				t.Fatal(err)
			}
			started, err := p.Started(t.Context())
			if err != nil {
				if name == "crun" && strings.Contains(err.Error(), "hybrid mode not supported") {
					<-p.Done()
					t.Skipf("needs cgroup v2 for crun: %v", err)
				}
				t.Fatalf("started: %v\n%s", err, logOf(x.dir))
			}
			<-p.Done()
			exit, err := p.Exit()
			if err != nil || exit.Code != 5 || exit.Error != "" {
				t.Errorf("got %+v, %v\n%s", exit, err, logOf(x.dir))
			}
			wall := float64(exit.ExitMonoNs-started.ExecMonoNs) / 1e6
			if wall < 290 || exit.CPUUsec == nil || *exit.CPUUsec < started.CPUBaseUsec {
				t.Errorf("ran %.3f ms with %v CPU from %d, want at least 300 ms", wall, exit.CPUUsec, started.CPUBaseUsec)
			}
			t.Logf("ran %.3f ms, exec stamped %v, exit %v", wall, started.ExecStamped, exit.ExitStamped)
			if err := p.Cleanup(t.Context()); err != nil {
				t.Error(err)
			}

			x = e.prepare(&oci.Task{Args: []string{"/bin/sh", "-c", "trap 'exit 9' TERM; : > /local/ready; while :; do sleep 0.05; done"}, User: "root"})
			if p, err = Launch(t.Context(), e.as("joule-shim"), x.dir, x.spec); err != nil {
				t.Fatal(err)
			}
			if _, err := p.Started(t.Context()); err != nil {
				t.Fatalf("started: %v\n%s", err, logOf(x.dir))
			}
			ready := filepath.Join(x.dir, "local", "ready")
			for range 1000 {
				if _, err := os.Stat(ready); err == nil {
					break
				}
				time.Sleep(10 * time.Millisecond)
			}
			if err := p.Signal(unix.SIGTERM); err != nil {
				t.Error(err)
			}
			<-p.Done()
			if exit, err := p.Exit(); err != nil || exit.Code != 9 {
				t.Errorf("after SIGTERM: got %+v, %v", exit, err)
			}
			if err := p.Cleanup(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// gVisor sets limits on the cgroups that it makes, and on no others.
func TestGVisorMakesItsCgroups(t *testing.T) {
	e := newEnv(t)
	dir := t.TempDir()
	e.runtime = filepath.Join(dir, "runsc")
	x := e.prepare(&oci.Task{Args: []string{"/bin/true"}})
	script := fmt.Sprintf("#!/bin/sh\ncase \" $* \" in *' create '*) ls -d %s > %s/there 2> /dev/null; exit 3;; esac\n", x.spec.CgroupCPU, dir)
	if err := os.WriteFile(e.runtime, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	if exit := wait(t, x.launch()); exit.Error == "" {
		t.Errorf("got %+v, want the runtime's failure", exit)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "there")); err != nil || len(b) > 0 {
		t.Errorf("before the runtime there was %q, %v", b, err)
	}
}

// gVisor runs a task's code in processes of its own, which are metered and frozen
// as the others are.
func TestGVisorsProcessesAreTheTasks(t *testing.T) {
	path := otherRuntime(t, "runsc")
	e := newEnv(t)
	e.runtime = path
	x := e.prepare(&oci.Task{Args: []string{"/bin/sh", "-c", "while :; do sh -c 'i=0; while [ $i -lt 9999 ]; do i=$((i+1)); done'; echo x; done"}, User: "root"})
	p := x.launch()
	started(t, p)
	lines := func() { // the loop goes on
		t.Helper()
		_ = x.stdout.SetReadDeadline(time.Now().Add(20 * time.Second))
		if _, err := io.ReadFull(x.stdout, make([]byte, 8)); err != nil {
			t.Fatal(err)
		}
	}
	lines()
	dirs, err := filepath.Glob(cgroup.DefaultRoot + "/*/joule/" + x.spec.ContainerID)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	metered, err := cgroup.Pids(x.spec.CgroupCPU)
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		pids, err := cgroup.Pids(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, pid := range pids {
			if !slices.Contains(metered, pid) {
				t.Errorf("process %d is in %s, but neither metered nor frozen", pid, dir)
			}
		}
	}
	read(t, x.stdout)
	if out := read(t, x.stdout); out != "" {
		t.Errorf("the frozen task wrote %q", out)
	}
	if _, err := p.Thaw(); err != nil {
		t.Fatal(err)
	}
	lines()
}

func logOf(dir string) string {
	b, _ := os.ReadFile(filepath.Join(dir, LogFile))
	more, _ := os.ReadFile(filepath.Join(dir, runtimeLogFile))
	return string(b) + string(more)
}
