package hostd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/gpu/probe"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/machine/machinetest"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/testneeds"
)

const childEnv = "HOSTD_TEST_CONFIG"

// The test binary is also a hostd of its own, the relay and the shim.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "joule-shim" {
		os.Exit(shim.Run(os.Args[1:]))
	}
	if filepath.Base(os.Args[0]) == "joule-gpu-probe" {
		os.Exit(probe.Main(os.Args[1:]))
	}
	if len(os.Args) > 1 && os.Args[1] == "relay" {
		os.Exit(relayMain(os.Args[len(os.Args)-1]))
	}
	if path := os.Getenv(childEnv); path != "" {
		unix.Umask(0o077) // as systemd starts hostd
		cfg, err := Load(path)
		if err == nil {
			cfg.setPaths()
			around := system()
			around.now = clockOf(path)
			around.reached = dieAt(path)
			ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
			defer stop()
			err = run(ctx, cfg, newRunner(&cfg, cfg.tasks()), around, slog.New(slog.NewTextHandler(os.Stderr, nil)))
		}
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	testneeds.Isolate()
	os.Exit(machinetest.Run(m))
}

// clockOf is the wall clock, off by the time that a file beside the
// configuration says at that moment.
func clockOf(config string) func() time.Time {
	return func() time.Time {
		b, _ := os.ReadFile(config + ".clock")
		off, _ := time.ParseDuration(string(b)) // none: no file
		return time.Now().Add(off)
	}
}

// dieAt kills hostd, as kill -9 does, once a task reaches the stage that a file beside the
// configuration names.
func dieAt(config string) func(from, to stage) {
	return func(from, to stage) {
		if !slices.Contains(lifecycle[from].next, to) {
			fmt.Fprintf(os.Stderr, "a task went from %q to %q\n", from, to)
			os.Exit(1)
		}
		if b, err := os.ReadFile(config + ".die"); err == nil && string(b) == to.String() {
			_ = unix.Kill(os.Getpid(), unix.SIGKILL)
			select {}
		}
	}
}

// stepClock puts the child's wall clock off.
func (r *realRig) stepClock(off time.Duration) {
	r.t.Helper()
	if err := os.WriteFile(r.config+".clock", []byte(off.String()), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// realRig is a hostd in a process of its own, with real shims and runc.
type realRig struct {
	*rig
	dir    string
	config string
	name   string // the child's first argument; "": its path
	host   *cgroup.Host
	child  *exec.Cmd
	logs   *lockedBuffer
}

// newRealRig adds extra to hostd's configuration; RUNC in it is runc's path.
func newRealRig(t *testing.T, extra ...string) *realRig {
	t.Helper()
	testkit.Slow(t)
	testneeds.Root(t)
	runc, err := exec.LookPath("runc")
	if err != nil {
		runc, err = filepath.Abs("../../build/bin/runc")
		if _, statErr := os.Stat(runc); err != nil || statErr != nil {
			t.Skip("needs runc")
		}
	}
	host, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		t.Skipf("needs cgroups: %v", err)
	}
	r := launchRealRig(t, runc, extra...)
	r.host = host
	return r
}

// launchRealRig is newRealRig without its checks of the machine.
func launchRealRig(t *testing.T, runc string, extra ...string) *realRig {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r := &realRig{dir: shortDir(t), logs: &lockedBuffer{}}
	if err := os.Chmod(r.dir, 0o755); err != nil { // tasks run as nobody
		t.Fatal(err)
	}
	shimPath := filepath.Join(r.dir, "joule-shim")
	if err := os.Symlink(self, shimPath); err != nil {
		t.Fatal(err)
	}
	r.rig = &rig{t: t, srv: sessiontest.New(t), logs: r.logs}
	r.cfg.DataDir = filepath.Join(r.dir, "data")
	r.cfg.setPaths()
	r.config = filepath.Join(r.dir, "hostd.hcl")
	more := strings.ReplaceAll(strings.Join(extra, ""), "RUNC", fmt.Sprintf("%q", runc))
	if runc != "" && !strings.Contains(more, "runtimes =") {
		more += fmt.Sprintf("runtimes = [%q]\n", runc)
	}
	if !strings.Contains(more, "allow_host_network") {
		more = "allow_host_network = true\n" + more
	}
	if !strings.Contains(more, "isolation {") {
		more += "isolation {\n}\n"
	}
	// The runc of these tests may have no seccomp.
	for _, means := range []string{"user_namespace", "seccomp"} {
		if !strings.Contains(more, means+" =") {
			more = strings.Replace(more, "isolation {\n", fmt.Sprintf("isolation {\n  %s = \"auto\"\n", means), 1)
		}
	}
	if !strings.Contains(more, "nomad_guard =") { // they have no Nomad client either
		more = strings.Replace(more, "isolation {\n", "isolation {\n  nomad_guard = \"off\"\n", 1)
	}
	text := fmt.Sprintf("data_dir = %q\nhost = \"h1\"\nservers = [%q]\nshim = %q\nallow_host_root = true\ncheckpoint = \"100ms\"\n%s",
		r.cfg.DataDir, r.srv.URL(), shimPath, more)
	if err := os.WriteFile(r.config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	pub, err := PublicKey(r.cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	r.srv.Enroll("h1", pub)
	r.client = hostapi.NewClient(r.cfg.Socket)
	t.Cleanup(func() {
		r.kill()
		_ = os.Remove(filepath.Join(r.runDir(), "roots")) // as hostd itself does at its end
		_ = os.Remove(r.runDir())
		if t.Failed() {
			t.Logf("hostd's log:\n%s", r.logs)
		}
	})
	r.launch()
	return r
}

// runDir is where the roots of its tasks are mounted.
func (r *realRig) runDir() string {
	tasks := r.cfg.tasks()
	return tasks.RunDir()
}

// begin starts the child.
func (r *realRig) begin() {
	r.t.Helper()
	r.child = exec.Command("/proc/self/exe")
	r.child.Args[0] = cmp.Or(r.name, r.child.Args[0])
	r.child.Env = append(os.Environ(), childEnv+"="+r.config)
	r.child.Stderr = r.logs
	if err := r.child.Start(); err != nil {
		r.t.Fatal(err)
	}
}

// launch starts the child and waits for its answer.
func (r *realRig) launch() {
	r.t.Helper()
	r.begin()
	r.await("hostd's answer", func() bool {
		info, err := r.client.Host(r.t.Context())
		if err == nil {
			// A test may have put its clock anywhere.
			others := slices.DeleteFunc(slices.Clone(info.Problems), func(p string) bool {
				return strings.HasPrefix(p, "this host's clock") || info.Pause.TrafficCap && p == info.Pause.Problem()
			})
			if len(others) > 0 {
				r.t.Fatalf("hostd has problems: %q", others)
			}
		}
		return err == nil && info.Pid == r.child.Process.Pid
	})
}

// kill is kill -9.
func (r *realRig) kill() {
	if r.child != nil {
		_ = r.child.Process.Kill()
		_ = r.child.Wait()
		r.child = nil
	}
}

// task is a request for a shell command, with everything that Nomad prepares.
func (r *realRig) task(n int, script string) *hostapi.StartRequest {
	r.t.Helper()
	req := request(n)
	// A task's cgroup has its name: those of two runs at once must differ.
	req.AllocID = fmt.Sprintf("%s-%d", req.AllocID, os.Getpid())
	req.ID = req.AllocID + "/web/inv1"
	req.Command, req.Args = "/bin/sh", []string{"-c", script}
	base := filepath.Join(r.dir, req.AllocID)
	for path, dst := range map[string]*string{"alloc": &req.AllocDir, "local": &req.LocalDir, "secrets": &req.SecretsDir} {
		*dst = filepath.Join(base, path)
		if err := os.MkdirAll(*dst, 0o777); err != nil {
			r.t.Fatal(err)
		}
		if err := os.Chmod(*dst, 0o777); err != nil { // past the umask
			r.t.Fatal(err)
		}
	}
	for path, dst := range map[string]*string{"stdout.fifo": &req.StdoutPath, "stderr.fifo": &req.StderrPath} {
		*dst = filepath.Join(base, path)
		testkit.CollectFIFO(r.t, *dst)
	}
	r.t.Cleanup(func() {
		if r.child == nil {
			r.launch()
		}
		if err := r.client.Destroy(context.Background(), req.ID, true); err != nil && !isCode(err, hostapi.ErrNotFound) {
			r.t.Errorf("Destroy %s: %v", req.ID, err)
		}
		left, _ := filepath.Glob("/sys/fs/cgroup/*/joule/" + hostapi.ContainerID(req.ID))
		more, _ := filepath.Glob("/sys/fs/cgroup/joule/" + hostapi.ContainerID(req.ID))
		if left = append(left, more...); len(left) > 0 {
			r.t.Errorf("cgroups left: %q", left)
		}
	})
	return req
}

// taskFile reads a file that the shim wrote.
func taskFileOf[T any](r *realRig, req *hostapi.StartRequest, name string) T {
	r.t.Helper()
	var v T
	b, err := os.ReadFile(filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID), name))
	if err == nil {
		err = json.Unmarshal(b, &v)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return v
}

// stamped is how long a task that has ended ran, and what CPU it used, by the
// kernel's own account.
func (r *realRig) stamped(req *hostapi.StartRequest) (wall, cpu time.Duration) {
	r.t.Helper()
	s, e := taskFileOf[shim.Started](r, req, shim.StartedFile), taskFileOf[shim.Exit](r, req, shim.ExitFile)
	return time.Duration(e.ExitMonoNs - s.ExecMonoNs), time.Duration(*e.CPUUsec-s.CPUBaseUsec) * time.Microsecond
}

// wantStamped checks that the task was billed as the kernel's own stamps say.
func (r *realRig) wantStamped(req *hostapi.StartRequest) wire.Record {
	r.t.Helper()
	got := r.bill(req).Last()
	wall, cpu := r.stamped(req)
	ms := func(d time.Duration) uint64 { return uint64(d.Round(time.Millisecond).Milliseconds()) }
	if want := (wire.Totals{WallMs: ms(wall), CPUMs: ms(cpu), MemoryMiBMs: 64 * ms(wall)}); got.Active != want {
		r.t.Errorf("billed: got %+v, want %+v", got.Active, want)
	}
	return got
}

func TestRealTask(t *testing.T) {
	r := newRealRig(t)
	req := r.task(1, "sleep 0.137; exit 4")
	st, err := r.client.Start(t.Context(), req)
	if err != nil || st.State == hostapi.StateStarting || st.Pid == 0 {
		t.Fatalf("Start: got %+v, %v", st, err)
	}
	if st, err = r.client.Wait(t.Context(), req.ID); err != nil || st.Exit.Code != 4 || st.Exit.Error != "" {
		t.Fatalf("Wait: got %+v, %v", st, err)
	}
	got := r.wantStamped(req)
	if got.Active.WallMs < 137 || got.Quality != 0 {
		t.Errorf("final record: got %+v", got)
	}
	t.Logf("billed %+v for sleep 0.137", got.Active)

	absent := r.task(2, "")
	absent.Command, absent.Args = "/no/such/program", nil
	st, err = r.client.Start(t.Context(), absent)
	if err != nil || st.State != hostapi.StateExited || st.Pid != 0 || !strings.Contains(st.Exit.Error, "no such file") {
		t.Errorf("absent program: got %+v, %v", st, err)
	}
	r.await("its lease to be closed", func() bool { return len(r.srv.Closed()) == 1 })

	// A job's artifact may bring a link along, in place of what Nomad made.
	linked := r.task(4, "")
	if err := errors.Join(os.Remove(linked.LocalDir), os.Symlink("/etc", linked.LocalDir)); err != nil {
		t.Fatal(err)
	}
	linked.Mounts = []hostapi.Mount{{HostPath: filepath.Join(linked.LocalDir, "hosts"), TaskPath: "/local/hosts"}, {HostPath: "/usr", TaskPath: "/srv"}}
	_, err = r.client.Start(t.Context(), linked)
	at := linked.LocalDir + ": it is a symbolic link"
	if want := "local_dir: open " + at + "\nmounts[0].host_path: open " + at; !isCode(err, hostapi.ErrInvalid) || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}

	polite := r.task(3, "trap 'exit 9' TERM; : > /local/ready; while :; do sleep 0.01; done")
	if _, err := r.client.Start(t.Context(), polite); err != nil {
		t.Fatal(err)
	}
	r.await("the task to be ready", func() bool { _, err := os.Stat(filepath.Join(polite.LocalDir, "ready")); return err == nil })
	stats, err := r.client.Stats(t.Context(), polite.ID)
	if err != nil || stats.CPUUsec == nil || *stats.CPUUsec == 0 || stats.MemoryCache == nil || stats.ThrottledPeriods == nil {
		t.Errorf("Stats: got %+v, %v", stats, err)
	}
	if st, err = r.client.Stop(t.Context(), polite.ID, &hostapi.StopRequest{TimeoutMs: 20_000}); err != nil || st.Exit.Code != 9 {
		t.Errorf("Stop: got %+v, %v", st, err)
	}
	r.wantStamped(polite)
	r.emptySpool()
}

// Children that keep the only core from a task's first process, which would kill
// them at its end, are killed soon, and all of their work is billed.
func TestRealStarvedFirstProcess(t *testing.T) {
	for _, program := range []string{"taskset", "chrt"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s: %v", program, err)
		}
	}
	r := newRealRig(t)
	req := r.task(1, `mkfifo /local/end
for i in 1 2 3 4 5 6 7 8; do { read x; : >/local/woken; while :; do :; done; } </local/end & done
exec 3>/local/end
sleep 0.1
exec chrt -i 0 sleep 0.1`)
	req.Command, req.Args = "taskset", append([]string{"-c", "0", "/bin/sh"}, req.Args...)
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	r.await("the first process's end", func() bool { _, err := os.Stat(filepath.Join(req.LocalDir, "woken")); return err == nil })
	watch := testkit.StartStopwatch(t)
	if st, err := r.client.Wait(t.Context(), req.ID); err != nil || st.Exit.Code != 0 || st.Exit.Error != "" {
		t.Errorf("Wait: got %+v, %v", st, err)
	}
	took := watch.Elapsed()
	got := r.wantStamped(req)
	t.Logf("over after %v, billed %+v", took, got.Active)
	if took > 2*time.Second {
		t.Errorf("its children worked on for %v", took)
	}
	// With v1 cgroups alone nobody stamps the end of the others.
	if got.Quality&^wire.QualityExitUnstamped != 0 || got.Active.CPUMs > got.Active.WallMs {
		t.Errorf("final record: got %+v, want no more CPU than its one core has", got)
	}
}

func TestRealKill9OfHostd(t *testing.T) {
	r := newRealRig(t)
	across := r.task(1, "i=0; while [ $i -lt 120 ]; do i=$((i+1)); sleep 0.01; done")
	alone := r.task(2, "sleep 0.4")
	for _, req := range []*hostapi.StartRequest{across, alone} {
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	r.records(across, 1)
	r.kill()
	exit := filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(alone.ID), shim.ExitFile)
	r.await("a task to end without hostd", func() bool { _, err := os.Stat(exit); return err == nil })
	r.launch()
	n := len(r.records(across, 1).Accepted)
	r.await("another record, or the last", func() bool { // on a busy machine the task may have ended
		l := r.records(across, 1)
		return len(l.Accepted) > n || l.Last().Final
	})
	r.kill() // again, in the middle of whatever it does
	r.launch()
	for _, req := range []*hostapi.StartRequest{across, alone} {
		st, err := r.client.Wait(t.Context(), req.ID)
		if err != nil || st.Exit.Code != 0 || st.Exit.Error != "" {
			t.Errorf("%s: got %+v, %v", req.ID, st, err)
		}
		if rec := r.wantStamped(req); rec.Quality != 0 {
			t.Errorf("%s: quality %b", req.ID, rec.Quality)
		}
	}
	r.emptySpool()
}

func TestRealKill9OfShim(t *testing.T) {
	r := newRealRig(t)
	req := r.task(1, "while :; do sleep 0.01; done")
	st, err := r.client.Start(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	r.records(req, 2)
	began := taskFileOf[shim.Started](r, req, shim.StartedFile).ExecMonoNs
	if err := unix.Kill(taskFileOf[shim.Process](r, req, shim.ProcessFile).Pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	got, err := r.client.Wait(t.Context(), req.ID)
	if err != nil || got.Exit.Error == "" {
		t.Errorf("Wait: got %+v, %v", got, err)
	}
	most := uint64(machine.Mono()-began) / 1_000_000
	rec := r.bill(req).Last()
	if rec.Quality&wire.QualityExitEstimated == 0 || rec.Active.WallMs > most+1 {
		t.Errorf("final record: got %+v, want at most %d ms, estimated", rec, most)
	}
	r.await("the orphaned task's end", func() bool { return unix.Kill(st.Pid, 0) == unix.ESRCH })
	r.emptySpool()
}

func TestRealStartLatency(t *testing.T) {
	if testing.Short() {
		t.Skip("takes too long for -short")
	}
	r := newRealRig(t)
	var exec, reply []time.Duration
	for i := range 4 {
		req := r.task(i, "exit 0")
		began := time.Now()
		st, err := r.client.Start(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		exec, reply = append(exec, st.StartedAt.Sub(began).Round(time.Millisecond)), append(reply, time.Since(st.StartedAt).Round(time.Millisecond))
		if _, err := r.client.Wait(t.Context(), req.ID); err != nil {
			t.Fatal(err)
		}
		r.wantStamped(req)
	}
	t.Logf("from request to exec: %v, from exec to answer: %v", exec, reply)
}
