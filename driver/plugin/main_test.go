package plugin

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/machine/machinetest"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/tools/testneeds"
)

// TestMain lets the test binary be hostd and the plugin, as the tests need them
// as processes of their own.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "hostd" {
		os.Exit(runFakeHostd(os.Args[2:]))
	}
	if os.Getenv("JOULE_TEST_PLUGIN") != "" {
		Serve()
		return
	}
	testneeds.Isolate()
	// go-plugin leaves directories behind.
	tmp, err := os.MkdirTemp("", "jp")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Setenv("TMPDIR", tmp)
	code := machinetest.Run(m)
	os.RemoveAll(tmp)
	os.Exit(code)
}

// host is a hostd.hcl in a directory of its own.
type host struct {
	dir, config, socket string
}

func newHost(t *testing.T) host {
	t.Helper()
	// Not t.TempDir: a socket's path must be short.
	dir, err := os.MkdirTemp("", "jp")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	h := host{dir: dir, config: filepath.Join(dir, "hostd.hcl"), socket: filepath.Join(dir, "hostd.sock")}
	text := fmt.Sprintf("data_dir = %q\nservers = [\"http://127.0.0.1:1\"]\nclass = \"crowd\"\n", dir)
	if err := os.WriteFile(h.config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return h
}

// starts returns the pids of the hostd processes that were ever started.
func (h host) starts(t *testing.T) []int {
	t.Helper()
	b, _ := os.ReadFile(filepath.Join(h.dir, "starts"))
	var pids []int
	for line := range strings.Lines(string(b)) {
		pid, err := strconv.Atoi(strings.Fields(line)[0])
		if err != nil {
			t.Fatal(err)
		}
		pids = append(pids, pid)
	}
	return pids
}

// killHostd ends every hostd that was started, at the test's end.
func (h host) killHostd(t *testing.T) {
	t.Cleanup(func() {
		for _, pid := range h.starts(t) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	})
}

func (h host) pluginConfig(t *testing.T, c Config, agent bool) *nomadpb.SetConfigRequest {
	t.Helper()
	out := &nomadpb.SetConfigRequest{MsgpackConfig: encoded(t, &c), PluginApiVersion: nomadplugin.APIVersion}
	if agent {
		out.NomadConfig = &nomadpb.NomadConfig{Driver: &nomadpb.NomadDriverConfig{}}
	}
	return out
}

func encoded(t *testing.T, v any) []byte {
	t.Helper()
	b, err := nomadplugin.Encode(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func testDriver(t *testing.T) *Driver {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	return New(ctx, agenttest.Logger())
}

// rig is the driver as Nomad's client sees it, over gRPC, and a fake hostd.
type rig struct {
	*agenttest.Client
	d     *Driver
	fake  *fakeHostd
	host  host
	crash func()
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{d: testDriver(t), fake: newFake(), host: newHost(t)}
	r.crash = r.fake.listen(t, r.host.socket)
	t.Cleanup(r.fake.killAll)
	r.Client = agenttest.Serve(t, r.d)
	if err := r.SetConfig(r.host.pluginConfig(t, Config{HostdConfig: r.host.config}, true)); err != nil {
		t.Fatal(err)
	}
	return r
}

// allocDir makes a task's directories as Nomad does, with FIFOs that lead to log
// files.
func allocDir(t *testing.T, cfg *nomadpb.TaskConfig) {
	t.Helper()
	cfg.AllocDir = t.TempDir()
	dirs := nomadplugin.DirsOf(cfg)
	for _, dir := range []string{dirs.Logs, dirs.Local, dirs.Secrets} {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	cfg.Env = map[string]string{"NOMAD_ALLOC_DIR": "/alloc", "NOMAD_TASK_DIR": "/local", "NOMAD_SECRETS_DIR": "/secrets"}
	for _, log := range []struct {
		name string
		path *string
	}{{"stdout", &cfg.StdoutPath}, {"stderr", &cfg.StderrPath}} {
		*log.path = filepath.Join(dirs.Logs, "."+cfg.Name+"."+log.name+".fifo")
		if err := syscall.Mkfifo(*log.path, 0o600); err != nil {
			t.Fatal(err)
		}
		fifo, err := os.OpenFile(*log.path, os.O_RDWR|syscall.O_NONBLOCK, 0)
		if err != nil {
			t.Fatal(err)
		}
		file, err := os.Create(filepath.Join(dirs.Logs, cfg.Name+"."+log.name+".0"))
		if err != nil {
			t.Fatal(err)
		}
		copied := make(chan struct{})
		go func() {
			defer close(copied)
			_, _ = io.Copy(file, fifo) // until it is closed
		}()
		t.Cleanup(func() { _ = fifo.Close(); <-copied; _ = file.Close() })
	}
}

// revive lets a crashed fake listen again.
func (r *rig) revive(t *testing.T) { r.crash = r.fake.listen(t, r.host.socket) }

// task is a Nomad task with this driver config.
func task(t *testing.T, tc TaskConfig) *nomadpb.TaskConfig {
	t.Helper()
	return agenttest.Task(t, "sleep", &tc)
}

func (r *rig) start(t *testing.T, command string, args ...string) (*nomadpb.TaskConfig, *nomadpb.TaskHandle) {
	t.Helper()
	cfg := task(t, TaskConfig{Command: command, Args: args})
	h, err := r.StartTask(cfg)
	if err != nil {
		t.Fatalf("start task: %v", err)
	}
	return cfg, h
}

// startTrapped starts a shell script, and returns once its trap is set.
func (r *rig) startTrapped(t *testing.T, trap, script string) *nomadpb.TaskConfig {
	t.Helper()
	set := filepath.Join(t.TempDir(), "set")
	cfg, _ := r.start(t, "/bin/sh", "-c", "trap "+trap+"; : >"+set+"; "+script)
	eventually(t, "the trap", func() bool {
		_, err := os.Stat(set)
		return err == nil
	})
	return cfg
}

func succeeded(x *nomadplugin.ExitResult) bool {
	return x.ExitCode == 0 && x.Signal == 0 && x.Err == nil
}

func within[T any](t *testing.T, d time.Duration, ch <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(d):
		t.Fatalf("%s: nothing within %v", what, d)
		panic("unreachable")
	}
}

// eventually polls, for effects that have no event of their own.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if ok() {
			return
		}
	}
	t.Fatalf("%s: not within a minute", what)
}
