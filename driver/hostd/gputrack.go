package hostd

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	// gpuPollEvery is well below the time for which the driver keeps samples.
	gpuPollEvery = time.Second
	// gpuUnreadAfter is how long readings may be missing before it is flagged.
	gpuUnreadAfter = 5 * time.Second
	// gpuPollWait outlasts the probe's own limits. Giving up sooner would queue one request after another at a slow probe.
	gpuPollWait = 2 * time.Minute
	// gpuFirstWait bounds what a task's start waits for the probe, beyond the time
	// that it takes anyway.
	gpuFirstWait = 250 * time.Millisecond
	// gpuFinalWait bounds what a task's end waits for the probe.
	gpuFinalWait = 500 * time.Millisecond
	// sampleLookback is asked for beyond a task's start: a sample says something
	// only with the one before it.
	sampleLookback = 3 * time.Second
	// auditSlackMs is how much longer than held the driver's accounts may say
	// that a GPU was used: its clock is not ours.
	auditSlackMs = 250
)

// gpuTrack reads the devices of one task while it runs. What it has read waits
// for the next boundary of the meter.
type gpuTrack struct {
	gpus      *gpus
	devices   []string
	container string
	log       *slog.Logger
	warned    atomic.Bool   // of a process that isn't the task's
	isShared  atomic.Bool   // such processes have held more of a device than its owner may
	first     chan struct{} // closed after the first poll
	idle      idleWatch

	mu      sync.Mutex
	series  map[string]*gpuwatch.Series
	news    map[string]meter.DeviceReading
	readAt  time.Time // when all devices were read
	foreign bool      // someone else has used a device
	goodNs  int64     // when all devices were last seen to work, on CLOCK_MONOTONIC
	fault   string    // see gpus.death; it stays if the card comes back
}

// track returns a track that begins now. since is the newest sample that the
// meter has counted, by device.
func (t *task) track(since func(uuid string) uint64) *gpuTrack {
	g := &gpuTrack{
		gpus: t.d.gpus, devices: t.devices, container: t.record().ContainerID, log: t.log,
		series: map[string]*gpuwatch.Series{}, news: map[string]meter.DeviceReading{}, readAt: time.Now(),
		first: make(chan struct{}), fault: t.record().CardFault,
		goodNs: 1, // 0 would mean that the devices work now
	}
	floor := uint64(time.Now().Add(-sampleLookback).UnixMicro())
	for _, uuid := range t.devices {
		g.series[uuid] = &gpuwatch.Series{AfterUs: cmp.Or(since(uuid), floor)}
	}
	return g
}

// run polls until ctx ends, or a device is dead.
func (g *gpuTrack) run(ctx context.Context) {
	g.poll(ctx, gpuPollWait)
	close(g.first)
	for g.cardFault() == "" && machine.Sleep(ctx, gpuPollEvery) {
		g.poll(ctx, gpuPollWait)
	}
}

// awaitFirst waits for the first poll, but not for long: what the counters say
// before the task's start is where they count from.
func (g *gpuTrack) awaitFirst(ctx context.Context) {
	timer := time.NewTimer(gpuFirstWait)
	defer timer.Stop()
	select {
	case <-g.first:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// poll reads all devices once, if there is a probe to ask. It reports whether that has decided their verdicts.
func (g *gpuTrack) poll(ctx context.Context, wait time.Duration) bool {
	probe := g.gpus.client()
	if probe == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	g.mu.Lock()
	queries := make([]gpu.Query, 0, len(g.devices))
	for _, uuid := range g.devices {
		queries = append(queries, g.series[uuid].Query(uuid))
	}
	g.mu.Unlock()
	askedNs := machine.Mono()
	readings, err := probe.Read(ctx, queries)
	all := err == nil // else a flag comes of it, in time
	for _, r := range readings {
		g.gpus.findings.Observe(&r)
		all = all && r.Error == ""
	}
	foreign, fault := g.foreigner(readings), g.gpus.death(g.devices)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.foreign, g.fault = g.foreign || foreign, cmp.Or(g.fault, fault)
	for _, r := range readings {
		g.addNews(&r)
	}
	if all {
		g.readAt = time.Now()
	}
	if all && g.fault == "" {
		g.goodNs = max(g.goodNs, askedNs)
	}
	return all || g.fault != ""
}

// addNews keeps a device's counters for the meter's next boundary. The caller holds g.mu.
func (g *gpuTrack) addNews(r *gpu.Reading) {
	if r.Error != "" {
		return
	}
	n, now := g.news[r.UUID], time.Now()
	n.UUID = r.UUID
	if r.EnergyMJ != nil {
		n.EnergyMJ = r.EnergyMJ
	}
	if r.Samples != nil && n.Samples == nil {
		n.Samples = []meter.Sample{}
	}
	for _, s := range g.series[r.UUID].Take(r.Samples, now) {
		n.Samples = append(n.Samples, meter.Sample{AtUs: s.AtUs, Percent: s.Percent})
		g.idle.add(r.UUID, s)
	}
	if r.BusyPercent != nil {
		g.idle.addPolled(r.UUID, gpu.Sample{AtUs: uint64(now.UnixMicro()), Percent: *r.BusyPercent})
	}
	g.news[r.UUID] = n
}

// cardFault returns the reason for the task's end once one of its devices is dead, or "".
func (g *gpuTrack) cardFault() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.fault
}

// foreigner says whether a process that isn't the task's uses its devices.
func (g *gpuTrack) foreigner(readings []gpu.Reading) bool {
	found := false
	for _, r := range readings {
		var foreignMiB uint64
		for _, p := range r.Processes {
			b, err := os.ReadFile(filepath.Join("/proc", strconv.FormatUint(uint64(p.Pid), 10), "cgroup"))
			if err != nil || strings.Contains(string(b), g.container) {
				continue // gone meanwhile, or the task's own
			}
			found = true
			if p.MemoryMiB != nil {
				foreignMiB += *p.MemoryMiB
			}
			if g.warned.Swap(true) {
				continue
			}
			g.log.Warn("GPU of a task is used by a process that is not the task's", "gpu", r.UUID, "pid", p.Pid)
		}
		if device, _ := g.gpus.stateOf(r.UUID); foreignMiB > gpuwatch.OwnersShareMiB(&device) {
			g.isShared.Store(true)
		}
	}
	return found
}

// take hands over what was read since the last call.
func (g *gpuTrack) take() *meter.GPUReading {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := &meter.GPUReading{Unread: time.Since(g.readAt) > gpuUnreadAfter, GoodNs: g.goodNs}
	for _, uuid := range g.devices {
		n, ok := g.news[uuid]
		n.UUID, n.Lost = uuid, g.fault != "" // without one of its devices, the task has no use for the others
		if ok || n.Lost {
			r.Devices = append(r.Devices, n)
		}
	}
	clear(g.news)
	return r
}

// gpuReading is what was read of the task's GPUs since the last boundary; nil:
// it has none.
func (t *task) gpuReading() *meter.GPUReading {
	if g := t.gpu.Load(); g != nil {
		return g.take()
	}
	return nil
}

// gpuEnd is the last reading of an ended task's GPUs and what the driver's
// accounts say of it. It waits for neither for long. The caller holds meterMu.
func (t *task) gpuEnd(exit *shim.Exit) *meter.GPUReading {
	g := t.gpu.Load()
	if g == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.d.ctx, gpuFinalWait)
	defer cancel()
	g.poll(ctx, gpuFinalWait)
	t.mu.Lock()
	began := t.started.ExecMonoNs // a meter that runs was started
	t.mu.Unlock()
	if g.audit(ctx, t, uint64(max(exit.ExitMonoNs-began, 0))/1_000_000) {
		t.meter.Quality |= wire.QualityGPUAudit
	}
	r := g.take()
	r.UntilUs = uint64(exit.ExitWallNs / 1000)
	return r
}

// audit compares what the driver's accounts say with the time held. true: they
// contradict it.
func (g *gpuTrack) audit(ctx context.Context, t *task, heldMs uint64) bool {
	g.mu.Lock()
	odd := g.foreign
	g.mu.Unlock()
	probe := g.gpus.client()
	if probe == nil {
		return odd
	}
	var sum *uint64
	for _, uuid := range g.devices {
		a, err := probe.Accounting(ctx, gpu.AccountingRequest{UUID: uuid, SinceUs: t.meter.GPUFromUs})
		if err != nil || a.Processes == nil {
			continue
		}
		for _, p := range a.Processes {
			if p.TimeMs == nil {
				continue
			}
			if sum == nil {
				sum = new(uint64)
			}
			*sum += *p.TimeMs
			if *p.TimeMs > heldMs+auditSlackMs {
				odd = true
				t.log.Warn("the driver's accounts say that a GPU was used for longer than it was held",
					"lease", t.lease(), "gpu", uuid, "pid", p.Pid, "used_ms", *p.TimeMs, "held_ms", heldMs)
			}
		}
	}
	if sum != nil {
		t.log.Info("the driver's accounts of the task's GPUs", "lease", t.lease(), "used_ms", *sum, "held_ms", heldMs)
	}
	t.mu.Lock()
	t.accounted = sum
	t.mu.Unlock()
	return odd
}

// gpuStatus is what is known of the task's GPUs; nil: it has none. The caller
// holds t.mu.
func (t *task) gpuStatus() *hostapi.GPUStatus {
	if len(t.devices) == 0 {
		return nil
	}
	return &hostapi.GPUStatus{Devices: t.devices, AccountedMs: t.accounted}
}
