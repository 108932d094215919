package container

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/netwatch"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/procevent"
	"github.com/joulecloud/joule/driver/shim"
)

// Info describes a host's runtimes, isolation features and faults.
type Info struct {
	Cgroup       string
	Runtimes     map[string]string // name → version
	Faults       map[string]string // runtimes that don't work: name → why
	Problems     []string          // why no task can run
	Images       string            // why tasks with images can't run where others can; "": they can
	Network      string            // see hostapi.HostInfo.NetworkFault
	Metering     string            // see hostapi.HostInfo
	CacheMiB     int64             // what the image cache may hold; 0: there is none
	DownloadMbit int64             // see hostapi.HostInfo
	Postgres     bool              // the host has PostgreSQL's supervisor
	hostapi.Isolation
}

// A Proc is a shim and the task it holds. See shim.Proc.
type Proc interface {
	Permit(run bool) error
	Started(ctx context.Context) (*shim.Started, error)
	Done() <-chan struct{}
	Ended() <-chan struct{}
	Exit() (*shim.Exit, error)
	Signal(sig unix.Signal) error
	Kill() error
	Sample() (shim.Sample, error)
	Freeze(ctx context.Context) (monoNs int64, err error)
	Thaw() (monoNs int64, err error)
	Frozen() (bool, error)
	FrozenFor() *time.Duration
	Cleanup(ctx context.Context) error
	// Probe returns a pool member's readiness probe.
	Probe(req *hostapi.StartRequest, from LogMarks) Probe
	// SetCores restricts the task to a set of cores, such as "0-2,5".
	SetCores(cores string) error
	// OOMKills is how many of its processes were killed for want of memory; nil: unknown.
	OOMKills() *uint64
	// Stats reads the meters for display.
	Stats() hostapi.Stats
	// Disk measures the task's disk usage in bytes, including the given directories from Nomad.
	// It stops early if ctx ends.
	Disk(ctx context.Context, nomad ...string) (int64, error)
	// Spec returns the spec that the shim was launched with.
	Spec() *shim.Spec
}

// runtimeDir is in the data directory: the OCI runtime's own state.
const runtimeDir = "runtime"

// InfoMaxAge is how long Info caches its result.
const InfoMaxAge = 15 * time.Second

// Runner runs tasks with joule-shim and an OCI runtime.
type Runner struct {
	cfg      Config
	log      *slog.Logger
	cache    atomic.Pointer[cache]
	sweeps   sync.WaitGroup // see retryCache
	stamps   bool           // the kernel stamps exec and exit
	groups   *netGroups
	networks *netwatch.Watcher

	evicting atomic.Bool // see keepRoom
	trialMu  sync.Mutex  // all GPU trials use the same directory and cgroup

	mu    sync.Mutex
	has   func(containerID string) bool // see Sweep
	info  Info
	tried map[string]trial // by the name in the configuration
	found []oci.Found      // those that work, the default one first
	shim  string
	at    time.Time
}

// New returns a runner that does nothing before it is opened.
func New(cfg Config) *Runner {
	r := &Runner{cfg: cfg, tried: map[string]trial{}, has: func(string) bool { return true }}
	r.cache.Store(notOpen())
	r.groups = &netGroups{log: r.logger, fence: cfg.Isolation.fence, all: map[string]*netGroup{}}
	r.networks = netwatch.New(netwatch.Config{Log: r.logger, Refence: r.groups.refreshStale})
	r.groups.formerDNS = r.networks.Servers
	return r
}

// Open initializes the runner. The data directory must be locked. If the image cache can't
// be opened, tasks without images can still run.
func (r *Runner) Open(log *slog.Logger) error {
	r.stamps = procevent.Stamps()
	if err := image.MakeRunDir(r.cfg.RunDir()); err != nil {
		return fmt.Errorf("make run directory: %w", err)
	}
	r.log = log
	r.openCache()
	return nil
}

func (r *Runner) logger() *slog.Logger {
	if r.log == nil {
		return slog.Default()
	}
	return r.log
}

// Sweep removes the leftovers of a GPU trial, and of containers for which has returns false. All running tasks
// are known by now, so it also reinstalls every group's fence.
func (r *Runner) Sweep(has func(string) bool) error {
	r.mu.Lock()
	r.has = has
	r.mu.Unlock()
	r.groups.installMatching(func(*netGroup) bool { return true })
	r.sweeps.Go(r.sweepTrial) // a process that hangs in NVIDIA's driver must not delay hostd's start
	if s := r.images(); s != nil {
		return s.Sweep(has)
	}
	return nil
}

// Close waits for pending removals and closes the image cache.
func (r *Runner) Close() error {
	r.sweeps.Wait()
	// Removed where no task's root is in it.
	_ = os.Remove(filepath.Join(r.cfg.RunDir(), "roots"))
	_ = os.Remove(r.cfg.RunDir())
	if s := r.images(); s != nil {
		return s.Close()
	}
	return nil
}

// Info says what works here and what doesn't.
func (r *Runner) Info(ctx context.Context) Info {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) > InfoMaxAge {
		r.detect(ctx)
	}
	r.info.Network = r.networks.Fault()
	return r.info
}

// detect checks cgroups, the shim, the image cache and the runtimes, and updates r.info.
// The caller holds mu.
func (r *Runner) detect(ctx context.Context) {
	info := Info{Runtimes: map[string]string{}, Faults: map[string]string{}, Metering: hostapi.MeteringClock}
	if r.stamps {
		info.Metering = hostapi.MeteringStamped
	}
	problem := func(err error) { info.Problems = append(info.Problems, err.Error()) }
	host, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		problem(err)
	} else {
		info.Cgroup = string(host.Mode)
	}
	if os.Geteuid() != 0 {
		problem(fmt.Errorf("hostd runs as uid %d: it needs root to run tasks", os.Geteuid()))
	}
	if r.shim, err = findShim(r.cfg.Shim); err != nil {
		problem(err)
	}
	info.Postgres = findPostgres(r.shim) != ""
	r.retryCache()
	r.keepRoom()
	if s := r.images(); s != nil {
		info.CacheMiB, info.DownloadMbit = s.Usage().LimitBytes>>20, s.DownloadMbit()
	}
	if err := r.cache.Load().err; err != nil && !r.cfg.AllowHostRoot {
		problem(err)
	} else if err != nil {
		info.Images = err.Error()
	}
	r.found = nil
	var faults []error
	for _, name := range r.cfg.Runtimes {
		f := r.try(ctx, name, host)
		if f.Err != nil {
			info.Faults[f.Name] = f.Err.Error()
			faults = append(faults, fmt.Errorf("runtime %q: %w", name, f.Err))
			continue
		}
		if len(r.found) == 0 {
			info.Isolation = hostapi.Isolation{UserNamespace: r.mapsIDs(f), Seccomp: f.Seccomp && r.cfg.Isolation.Seccomp != Off, OwnKernel: f.OwnKernel}
			if why := r.whyNoIDs(f); why != nil {
				info.Fault = why.Error()
			}
		}
		r.found = append(r.found, f)
		info.Runtimes[f.Name] = f.Version
	}
	// One runtime that works is enough.
	if len(r.found) == 0 {
		problem(errors.Join(faults...))
	}
	r.info = info
	if ctx.Err() == nil {
		r.at = time.Now()
	}
}

// findShim finds joule-shim: as configured, or beside our executable, or on
// PATH.
func findShim(configured string) (string, error) {
	const name = "joule-shim"
	if configured != "" {
		if _, err := exec.LookPath(configured); err != nil {
			return "", fmt.Errorf("shim %q: %w", configured, errors.Unwrap(err))
		}
		return configured, nil
	}
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), name)
		if _, err := exec.LookPath(beside); err == nil {
			return beside, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%s is neither beside hostd's executable nor on PATH", name)
	}
	return filepath.Abs(path)
}

// Launch gets the task's image, if it has one, and starts its shim in dir. The task's
// command awaits a permit. Costly work, such as any download, waits until paid is closed.
// note receives messages for the customer.
func (r *Runner) Launch(ctx context.Context, dir, containerID string, req *hostapi.StartRequest, paid <-chan struct{}, note func(string)) (Proc, error) {
	runtime, err := r.choose(ctx, req.Runtime)
	if err != nil {
		return nil, err
	}
	t, group, err := r.ociTask(req, containerID)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(limitSecrets(req.SecretsDir), protectSecrets(req), closeAllocation(req), followHostMTU(req.NetworkPath)); err != nil {
		return nil, err
	}
	t.NoSetUID = exposesSetUID(r.cfg.Isolation.writableRoots(req, t))
	if req.Pool != nil {
		m, err := slotFile(dir)
		if err != nil {
			return nil, err
		}
		t.Mounts = append(t.Mounts, m)
	}
	if req.Pool != nil && req.Pool.ReportDir != "" {
		mounts, err := r.memberMounts(dir, req)
		if err != nil {
			return nil, err
		}
		t.Mounts = append(t.Mounts, mounts...)
	}
	t.Seccomp = runtime.Seccomp && !runtime.OwnKernel && r.cfg.Isolation.Seccomp != Off
	if err := r.fenceGroup(ctx, containerID, req, t, runtime); err != nil {
		return nil, err
	}
	if err := r.watchNetwork(dir, req, runtime.OwnKernel); err != nil {
		return nil, err
	}
	if err := setSysctls(t, req.Sysctls); err != nil {
		return nil, err
	}
	if req.Image == "" {
		return asProc(r.launch(ctx, dir, containerID, req, t, group, runtime, nil))
	}
	s := &imageStart{r: r, dir: dir, id: containerID, req: req, task: t, group: group, runtime: runtime}
	return s.launch(ctx, paid, note)
}

func (r *Runner) shimPath() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shim
}

// asProc converts p to a Proc, and returns a nil interface with an error.
func asProc(p *process, err error) (Proc, error) {
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (r *Runner) launch(ctx context.Context, dir, containerID string, req *hostapi.StartRequest, t *oci.Task, group *cgroup.Group, runtime oci.Found, early *shim.Early) (*process, error) {
	bundle, err := writeBundle(dir, t, len(req.Devices) > 0)
	if err != nil {
		early.Cancel()
		return nil, err
	}
	p, err := early.Launch(ctx, r.shimPath(), dir, &shim.Spec{
		ContainerID: containerID,
		Runtime:     runtime.Path,
		RuntimeRoot: filepath.Join(r.cfg.DataDir, runtimeDir),
		Bundle:      bundle,
		CgroupCPU:   group.CPUDir(),
		StdoutPath:  req.StdoutPath,
		StderrPath:  req.StderrPath,
		Terminal:    req.Terminal,
		Stdin:       req.Stdin,
		LogRoot:     filepath.Dir(req.AllocDir),
		AwaitPermit: true,
		Fenced:      req.Pool.Strict(),
	})
	if err != nil {
		// The next launch looks again: a binary may have been removed.
		r.mu.Lock()
		r.at, r.found, r.tried = time.Time{}, nil, map[string]trial{}
		r.mu.Unlock()
		return nil, err
	}
	return &process{p, r, filepath.Base(dir)}, nil
}

// Attach finds the shim of dir again; shim.ErrNotLaunched if there was none. req is
// what it was launched for; nil: unknown.
func (r *Runner) Attach(dir string, req *hostapi.StartRequest) (Proc, error) {
	p, err := shim.Attach(dir)
	if err != nil {
		return nil, err
	}
	if err := r.withdrawGuess(dir, p); err != nil {
		return nil, err
	}
	if req != nil {
		r.rejoin(dir, req, p)
	}
	return &process{p, r, filepath.Base(dir)}, nil
}

// Leave deregisters an ended task's network. Call it before reporting the exit to anything
// else.
func (r *Runner) Leave(containerID string) {
	r.networks.Leave(containerID)
	r.groups.leave(containerID)
}

// Discard removes what a launch left that got no further than its bundle.
func (r *Runner) Discard(dir string) error {
	r.Leave(filepath.Base(dir))
	return errors.Join(oci.RemoveBundle(filepath.Join(dir, shim.BundleDir)), r.unmount(filepath.Base(dir)))
}

// process implements Proc. It adds direct cgroup access and the task's root to a shim.Proc.
type process struct {
	*shim.Proc
	runner *Runner
	id     string // the container's
}

// Cleanup implements Proc.
func (p *process) Cleanup(ctx context.Context) error {
	p.runner.Leave(p.id)
	if err := p.Proc.Cleanup(ctx); err != nil {
		return err
	}
	return p.runner.unmount(p.id)
}

// SetCores implements Proc.
func (p *process) SetCores(cores string) error { return p.Group().SetCores(cores) }

// LimitCPU lets the task use so many thousandths of a core.
func (p *process) LimitCPU(milliCores int64) error { return p.Group().LimitCPU(milliCores) }

// OOMKills implements Proc.
func (p *process) OOMKills() *uint64 { return p.Group().OOMKills() }

// Stats implements Proc.
func (p *process) Stats() hostapi.Stats {
	s := hostapi.Stats{At: time.Now()}
	if c, err := cgroup.OpenCPU(p.Group().CPUDir()); err == nil {
		if use, err := c.Read(); err == nil {
			s.CPUUsec, s.UserUsec, s.SystemUsec = &use.UsageUsec, use.UserUsec, use.SystemUsec
		}
		_ = c.Close() // only read
	}
	g := p.Group().Stats()
	s.MemoryBytes, s.MemoryUsed, s.MemoryMaxEver, s.Pids = g.MemoryBytes, g.MemoryUsedBytes, g.MemoryMaxBytes, g.Pids
	s.MemoryCache, s.Swap, s.ThrottledPeriods, s.ThrottledNs = g.MemoryCacheBytes, g.SwapBytes, g.ThrottledPeriods, g.ThrottledNs
	return s
}

// Disk implements Proc.
func (p *process) Disk(ctx context.Context, nomad ...string) (int64, error) {
	var m diskuse.Meter
	if s := p.runner.images(); s != nil {
		nomad = append(nomad, s.UpperDir(p.id), s.KeptDir(p.id))
	}
	for _, dir := range nomad {
		if err := m.Tree(ctx, dir); err != nil {
			return m.Bytes, err
		}
	}
	pids, err := cgroup.Pids(p.Group().CPUDir())
	if err != nil {
		return m.Bytes, nil // it is ending
	}
	for _, pid := range pids {
		m.Removed(pid)
	}
	return m.Bytes, nil
}
