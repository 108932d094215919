package hostd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/owner"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/settlement/wire"
)

// fakeRunner runs tasks that exist in the test only. Like shims, they outlive
// a hostd: a new one attaches to them by directory.
type fakeRunner struct {
	duringPull func() // may be nil

	mu        sync.Mutex
	procs     map[string]*fakeProc
	launched  int
	onCheck   func()        // runs while a request's volumes are checked
	launch    error         // Launch's
	failStart string        // the runtime's words
	hang      chan struct{} // no start before it is closed
	pulls     bool          // a launch goes on until it is given up
	unready   error         // what the probes of tasks say at first
}

func newFakeRunner() *fakeRunner { return &fakeRunner{procs: map[string]*fakeProc{}} }

// cpuShare is how much of a core a fake task uses.
const cpuShare = 4 // a quarter

type fakeProc struct {
	id      string
	started *shim.Started
	unread  error // why started can't be read; set while there is no hostd
	failed  string
	hang    <-chan struct{}
	permit  chan struct{} // closed once the command may run
	done    chan struct{}

	mu       sync.Mutex
	exit     *shim.Exit
	signals  []unix.Signal
	onSignal func(unix.Signal) // by default SIGTERM ends it
	kills    int
	cleanups int
	sampleAt int64 // 0: now
	noCPU    bool
	stops    []int64 // moments of freezes and thaws, in turn
	disk     int64   // Disk's answer

	manyFiles  bool // Disk doesn't come to an end
	unkillable bool

	unready error // what its probe says; nil: it is ready
	probes  int
	onTurn  func(frozen bool) // before a freeze or thaw

	onSample func() // before a reading
}

func (p *fakeProc) Probe(*hostapi.StartRequest, container.LogMarks) container.Probe {
	return func(context.Context) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.probes++
		return p.unready
	}
}

// say changes what its probe says.
func (p *fakeProc) say(unready error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unready = unready
}

func (r *fakeRunner) Open(*slog.Logger) error       { return nil }
func (r *fakeRunner) Sweep(func(string) bool) error { return nil }
func (r *fakeRunner) Close() error                  { return nil }

func (r *fakeRunner) Check(*hostapi.StartRequest, string) error {
	r.mu.Lock()
	onCheck := r.onCheck
	r.mu.Unlock()
	if onCheck != nil {
		onCheck() // whatever becomes of the caller: it is a system call
	}
	return nil
}

func (r *fakeRunner) Launch(ctx context.Context, dir, id string, _ *hostapi.StartRequest, _ <-chan struct{}, _ func(string)) (container.Proc, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pulls {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if r.launch != nil {
		return nil, r.launch
	}
	if r.duringPull != nil {
		r.duringPull()
	}
	r.launched++
	p := &fakeProc{id: id, unready: r.unready, failed: r.failStart, hang: r.hang, permit: make(chan struct{}), done: make(chan struct{})}
	p.started = &shim.Started{Pid: 1000 + r.launched, ExecMonoNs: machine.Mono(), ExecWallNs: time.Now().UnixNano(), ExecStamped: true, CPUBaseUsec: 5000}
	if p.failed != "" {
		close(p.done)
	}
	r.procs[dir] = p
	return p, nil
}

func (r *fakeRunner) Attach(dir string, _ *hostapi.StartRequest) (container.Proc, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.procs[dir]; p != nil {
		return p, nil
	}
	return nil, shim.ErrNotLaunched
}

func (r *fakeRunner) Leave(string) {}

func (r *fakeRunner) Discard(string) error { return nil }

func (r *fakeRunner) Info(context.Context) container.Info {
	return container.Info{Cgroup: "hybrid", Runtimes: map[string]string{"fake": "1.0"}}
}

func (p *fakeProc) Permit(run bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if run && !p.permitted() {
		p.started.ExecMonoNs, p.started.ExecWallNs = machine.Mono(), time.Now().UnixNano()
		close(p.permit)
	}
	return nil
}

func (p *fakeProc) permitted() bool {
	select {
	case <-p.permit:
		return true
	default:
		return false
	}
}

func (p *fakeProc) Started(ctx context.Context) (*shim.Started, error) {
	if p.unread != nil {
		return nil, p.unread
	}
	if p.failed == "" && !p.permitted() { // what is there is told whatever ctx says
		select {
		case <-p.permit:
		case <-p.done:
			return nil, shim.ErrNoExit
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if p.hang != nil {
		select {
		case <-p.hang:
		case <-p.done:
			return nil, shim.ErrNoExit
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if p.failed != "" {
		return nil, &shim.StartError{Message: p.failed}
	}
	return p.started, nil
}

func (p *fakeProc) Done() <-chan struct{} { return p.done }

func (p *fakeProc) Ended() <-chan struct{} { return p.Done() }

func (p *fakeProc) Exit() (*shim.Exit, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.failed != "":
		return &shim.Exit{Error: p.failed}, nil
	case p.exit != nil:
		return p.exit, nil
	case p.gone():
		return nil, shim.ErrNoExit
	}
	return nil, shim.ErrRunning
}

func (p *fakeProc) gone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// frozenUntil is how long the task had been frozen at a moment. The caller holds
// mu.
func (p *fakeProc) frozenUntil(mono int64) (total int64) {
	for i := 0; i < len(p.stops); i += 2 {
		end := mono
		if i+1 < len(p.stops) {
			end = min(end, p.stops[i+1])
		}
		total += max(0, end-p.stops[i])
	}
	return total
}

// cpuAt is the cgroup's counter at a moment. The caller holds mu.
func (p *fakeProc) cpuAt(mono int64) uint64 {
	return p.started.CPUBaseUsec + uint64(mono-p.started.ExecMonoNs-p.frozenUntil(mono))/1000/cpuShare
}

func (p *fakeProc) turn(frozen bool) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone() {
		return 0, os.ErrProcessDone
	}
	if (len(p.stops)%2 == 1) == frozen {
		return 0, errors.New("turned twice")
	}
	if p.onTurn != nil {
		p.onTurn(frozen)
	}
	at := machine.Mono()
	p.stops = append(p.stops, at)
	return at, nil
}

func (p *fakeProc) Freeze(context.Context) (int64, error) { return p.turn(true) }
func (p *fakeProc) Thaw() (int64, error)                  { return p.turn(false) }

func (p *fakeProc) Frozen() (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.stops)%2 == 1, nil
}

func (p *fakeProc) FrozenFor() *time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := time.Duration(p.frozenUntil(machine.Mono())) // as the kernel: after the end, too
	return &d
}

// end ends the task, now.
func (p *fakeProc) end(code int, sig unix.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone() {
		return
	}
	at := machine.Mono()
	cpu := p.cpuAt(at)
	p.exit = &shim.Exit{Code: code, Signal: int(sig), ExitMonoNs: at, ExitWallNs: time.Now().UnixNano(), ExitStamped: true, CPUUsec: &cpu}
	close(p.done)
}

// die is the shim's death without a word.
func (p *fakeProc) die() { close(p.done) }

func (p *fakeProc) Signal(sig unix.Signal) error {
	p.mu.Lock()
	if sig != 0 { // that one asks whether it is there
		p.signals = append(p.signals, sig)
	}
	on := p.onSignal
	p.mu.Unlock()
	if p.gone() {
		return os.ErrProcessDone
	}
	if on != nil {
		on(sig)
	} else if sig == unix.SIGTERM {
		p.end(0, sig)
	}
	return nil
}

func (p *fakeProc) Kill() error {
	p.mu.Lock()
	p.kills++
	hangs := p.unkillable
	p.mu.Unlock()
	if !hangs {
		p.end(0, unix.SIGKILL)
	}
	return nil
}

// ignoreKills makes the task hang in the kernel until it is ended.
func (p *fakeProc) ignoreKills() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unkillable = true
}

func (p *fakeProc) Sample() (shim.Sample, error) {
	p.mu.Lock()
	on := p.onSample
	p.mu.Unlock()
	if on != nil {
		on()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone() && p.sampleAt == 0 {
		return shim.Sample{}, shim.ErrEnding
	}
	s := shim.Sample{MonoNs: machine.Mono()}
	if p.sampleAt != 0 {
		s.MonoNs = p.sampleAt
	}
	if cpu := p.cpuAt(s.MonoNs); !p.noCPU {
		s.CPUUsec = &cpu
	}
	return s, nil
}

func (p *fakeProc) Cleanup(context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cleanups++
	if !p.gone() {
		return shim.ErrRunning
	}
	return nil
}

func (p *fakeProc) Disk(ctx context.Context, _ ...string) (int64, error) {
	p.mu.Lock()
	n, endless := p.disk, p.manyFiles
	p.mu.Unlock()
	if endless {
		<-ctx.Done()
	}
	return n, ctx.Err()
}

func (p *fakeProc) SetCores(string) error { return nil }

func (p *fakeProc) OOMKills() *uint64 { return nil }

func (p *fakeProc) Stats() hostapi.Stats {
	cpu := uint64(7)
	return hostapi.Stats{At: time.Now(), CPUUsec: &cpu}
}

func (p *fakeProc) Spec() *shim.Spec {
	return &shim.Spec{ContainerID: p.id, Runtime: "/usr/bin/fake", RuntimeRoot: "/run/fake"}
}

// rig is a hostd, what it runs on, and a settlement server.
type rig struct {
	machine *owner.Machine // nil: unknown

	inhibitors  atomic.Int32 // that hostd holds
	poweringOff atomic.Bool

	free, uncollected time.Duration // see surroundings

	adjust func(*surroundings) // of the next hostd; may be nil

	t             *testing.T
	cfg           Config
	runner        *fakeRunner
	openWait      time.Duration
	looks         time.Duration // between those for allocations
	slotWait      time.Duration
	successorWait time.Duration
	deliveryWait  time.Duration
	probes        time.Duration // between those for readiness
	unready       time.Duration // that is told
	clock         stepped
	srv           *sessiontest.Server
	client        *hostapi.Client
	logs          *lockedBuffer
	stop          func() error // ends hostd; its tasks run on
}

// stepped is a wall clock that is off.
type stepped struct{ ns atomic.Int64 }

func (c *stepped) now() time.Time        { return time.Now().Add(time.Duration(c.ns.Load())) }
func (c *stepped) step(by time.Duration) { c.ns.Add(int64(by)) }

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// shortDir is a directory whose name leaves room for a socket's.
func shortDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "hostd")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, runner: newFakeRunner(), openWait: openWait, looks: allocEvery, slotWait: slotWait, successorWait: successorWait, deliveryWait: deliveryWait, probes: 20 * time.Millisecond, unready: unreadyFrom, free: overtimeAfter, uncollected: uncollectedFor, srv: sessiontest.New(t), logs: &lockedBuffer{}}
	r.cfg = Default()
	r.cfg.DataDir = filepath.Join(shortDir(t), "data")
	r.cfg.Host = "h1"
	r.cfg.Servers = []string{r.srv.URL()}
	r.cfg.AllowHostRoot, r.cfg.AllowHostNetwork = true, true
	r.cfg.Isolation.NomadGuardOff = true // these tests have no Nomad client
	r.cfg.Checkpoint = 30 * time.Millisecond
	r.cfg.setPaths()
	pub, err := PublicKey(r.cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	r.srv.Enroll("h1", pub)
	r.client = hostapi.NewClient(r.cfg.Socket)
	return r
}

// start runs hostd until stop, or the test's end.
func (r *rig) start() *rig {
	r.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	log := slog.New(slog.NewTextHandler(r.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	around := surroundings{vacateStep: 20 * time.Millisecond, inhibitSleep: r.inhibitSleep, openWait: r.openWait, now: r.clock.now, allocEvery: r.looks, slotWait: r.slotWait, successorWait: r.successorWait, deliveryWait: r.deliveryWait, probeEvery: r.probes, unreadyFrom: r.unready, overtimeAfter: r.free, uncollectedFor: r.uncollected, reached: func(from, to stage) {
		if !slices.Contains(lifecycle[from].next, to) {
			r.t.Errorf("a task went from %q to %q", from, to)
		}
	}}
	around.machine, around.shuttingDown = r.machine, r.poweringOff.Load
	around.syncDir = statefile.SyncDir
	if r.adjust != nil {
		r.adjust(&around)
	}
	go func() { ended <- run(ctx, r.cfg, r.runner, around, log) }()
	var once sync.Once
	var err error
	r.stop = func() error {
		once.Do(func() {
			cancel()
			select {
			case err = <-ended:
			case <-time.After(10 * time.Second):
				err = errors.New("hostd doesn't stop")
			}
		})
		return err
	}
	stop := r.stop
	r.t.Cleanup(func() {
		if err := stop(); err != nil {
			r.t.Errorf("hostd: %v", err)
		}
		if r.t.Failed() {
			r.t.Logf("hostd's log:\n%s", r.logs)
		}
	})
	r.await("hostd's answer", func() bool {
		_, err := r.client.Host(r.t.Context())
		return err == nil
	})
	return r
}

func (r *rig) await(what string, ok func() bool) {
	r.t.Helper()
	r.srv.Await(r.t, what, ok)
}

func request(n int) *hostapi.StartRequest {
	alloc := fmt.Sprintf("alloc%d", n)
	return &hostapi.StartRequest{
		ID: alloc + "/web/inv1", AllocID: alloc, Task: "web", Invocation: "inv1",
		Command: "/bin/true", MemoryMiB: 64,
	}
}

func (r *rig) run(req *hostapi.StartRequest) (*hostapi.TaskStatus, *fakeProc) {
	r.t.Helper()
	st, err := r.client.Start(r.t.Context(), req)
	if err != nil {
		r.t.Fatalf("Start: %v", err)
	}
	return st, r.proc(req.ID)
}

func (r *rig) proc(id string) *fakeProc {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	return r.runner.procs[filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(id))]
}

// bill waits for the final record of the task at the server.
func (r *rig) bill(req *hostapi.StartRequest) sessiontest.Lease {
	r.t.Helper()
	var l sessiontest.Lease
	r.await("the final record of "+req.ID, func() bool {
		l, _ = r.srv.Lease(req.ID)
		return l.Last().Final
	})
	return l
}

// wantExact checks that the task was billed exactly as its stamps say.
func (r *rig) wantExact(l sessiontest.Lease, p *fakeProc) {
	r.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	r.wantTotals(l, p.exit.ExitMonoNs)
}

// wantTotals checks that the task was billed exactly up to that moment.
func (r *rig) wantTotals(l sessiontest.Lease, mono int64) {
	r.t.Helper()
	p := r.proc(l.Key)
	wall := mono - p.started.ExecMonoNs
	ms := uint64(wall+500_000) / 1_000_000
	want := wire.Totals{WallMs: ms, CPUMs: (uint64(wall)/1000/cpuShare + 500) / 1000, MemoryMiBMs: 64 * ms}
	if got := l.Last().Active; got != want {
		r.t.Errorf("billed: got %+v, want %+v", got, want)
	}
}

func (r *rig) emptySpool() {
	r.t.Helper()
	r.await("an empty spool", func() bool {
		info, err := r.client.Host(r.t.Context())
		return err == nil && info.SpoolRecords == 0
	})
}

func (*fakeRunner) WatchNetworks(context.Context, func() []*container.Running) {}
