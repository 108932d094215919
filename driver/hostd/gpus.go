package hostd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
)

const (
	inventoryEvery = 5 * time.Second
	inventoryRetry = 100 * time.Millisecond // the first pause after a failure
	// inventoryMaxAge is how long an inventory is believed while the probe is
	// away: a probe that is started again is no news.
	inventoryMaxAge = time.Minute
	// nvidiaDriver is there where NVIDIA's driver is loaded.
	nvidiaDriver = "/proc/driver/nvidia"
)

// gpuProbe is what hostd asks of a gpu.Client.
type gpuProbe interface {
	Err() error
	Inventory(ctx context.Context) (*gpu.Inventory, error)
	Read(ctx context.Context, queries []gpu.Query) ([]gpu.Reading, error)
	UsedMiB(ctx context.Context, uuid string) uint64
	Accounting(ctx context.Context, req gpu.AccountingRequest) (*gpu.Accounting, error)
}

// gpus are the host's GPUs, as far as the probe knows them. A host without a
// GPU has no probe.
type gpus struct {
	cfg  GPUConfig
	sold []string // sell.gpus
	log  *slog.Logger

	findings gpuwatch.Findings
	trials   *trials
	examined sync.Map // the UUIDs of the cards that hold a challenge's table

	mappedIDs bool // tasks have user namespaces, so they open only devices that everybody may

	mu        sync.Mutex
	probe     gpuProbe // nil: not wanted, or not found
	err       error    // why the devices aren't known
	inv       *gpu.Inventory
	at        time.Time             // of inv
	seen      map[string]gpu.Device // every device that was ever there
	uncovered error                 // devices that no CDI spec describes, or only a stale one
	noSpec    []string              // their UUIDs
	cards     cards                 // those that this host should have
}

func newGPUs(cfg GPUConfig, log *slog.Logger) *gpus {
	return &gpus{cfg: cfg, log: log, seen: map[string]gpu.Device{}, trials: newTrials(cfg, log)}
}

// wanted says whether there is anything to ask a probe about.
func (g *gpus) wanted() bool { return g.cfg.Set || driverLoaded() || g.cards.any() }

func driverLoaded() bool { return driverLoadedIn("") }

// driverLoadedIn looks for NVIDIA's driver below root, and for WSL2's way to that of Windows.
func driverLoadedIn(root string) bool {
	for _, path := range []string{nvidiaDriver, "/usr/lib/wsl/lib/libnvidia-ml.so.1"} {
		if _, err := os.Stat(root + path); err == nil {
			return true
		}
	}
	return false
}

// run keeps the probe and the inventory until ctx ends.
func (g *gpus) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	pause := inventoryRetry
	for {
		ok := g.look(ctx, func(c *gpu.Client) { wg.Go(func() { c.Run(ctx) }) })
		if ok {
			pause = inventoryEvery
		} else {
			pause = min(2*pause, inventoryEvery)
		}
		if !machine.Sleep(ctx, pause) {
			return
		}
		if ok {
			pause = inventoryRetry
		}
	}
}

// look takes the inventory. false: it is worth asking again soon.
func (g *gpus) look(ctx context.Context, start func(*gpu.Client)) bool {
	if !g.wanted() {
		return true
	}
	if err := gpu.MakeUVMNodes(""); err != nil {
		g.log.Warn("CUDA's device nodes can't be created", "error", err)
	}
	probe := g.client()
	if probe == nil {
		path, err := gpu.FindProbe(g.cfg.Probe)
		if err != nil {
			g.note(nil, err)
			return true
		}
		cfg := gpu.Default()
		cfg.Probe, cfg.Library = path, g.cfg.Library
		c := gpu.NewClient(cfg, g.log)
		start(c)
		g.mu.Lock()
		g.probe, probe = c, c
		g.mu.Unlock()
	}
	inv, err := probe.Inventory(ctx)
	if ctx.Err() != nil {
		return true
	}
	g.note(inv, err)
	return err == nil
}

// client is the probe's; nil: there is none.
func (g *gpus) client() gpuProbe {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.probe
}

// note keeps what look has found.
func (g *gpus) note(inv *gpu.Inventory, err error) {
	var uncovered error
	var noSpec []string
	if inv != nil {
		var names []string
		for _, d := range inv.Devices {
			if usable(&d) && !g.excluded(&d) {
				names = append(names, gpu.CDIName(d.UUID))
			}
		}
		g.withholdShared(inv.Devices)
		uncovered = g.specFaults(names)
		for _, d := range inv.Devices {
			if name := gpu.CDIName(d.UUID); uncovered != nil && slices.Contains(names, name) && g.specFaults([]string{name}) != nil {
				noSpec = append(noSpec, d.UUID)
			}
		}
		if err := g.cards.record(inv.Devices); err != nil {
			g.log.Warn("the host's GPUs can't be remembered", "error", err)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil && (g.err == nil || g.err.Error() != err.Error()) {
		g.log.Warn("GPUs can't be listed", "error", err)
	}
	g.err = err
	if inv == nil {
		return
	}
	g.inv, g.at, g.uncovered, g.noSpec = inv, time.Now(), uncovered, noSpec
	for _, d := range inv.Devices {
		g.seen[d.UUID] = d
	}
}

// specFaults says why tasks couldn't use the devices with these CDI names.
func (g *gpus) specFaults(names []string) error {
	dirs := cdi.Dirs(g.cfg.CDIDirs)
	err := dirs.Describe(names)
	if err == nil && g.mappedIDs && len(names) > 0 {
		return dirs.Closed("", names...)
	}
	return err
}

// withholdShared marks all cards as faulty if a task would get the others too.
func (g *gpus) withholdShared(devices []gpu.Device) {
	if len(devices) < 2 || !cdi.Dirs(g.cfg.CDIDirs).OnlyAll() {
		return
	}
	for i := range devices {
		devices[i].Fault = `can't be kept apart from the other cards, since the CDI spec has only the device "all", as on WSL2: run Linux itself on this machine`
	}
}

// cudaVersion returns the driver's, or "".
func (g *gpus) cudaVersion() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inv == nil {
		return ""
	}
	return g.inv.CUDAVersion
}

// usable says whether tasks can be given the device: a divided GPU they can't.
func usable(d *gpu.Device) bool { return d.MIG == nil || !*d.MIG }

// devices is the inventory; nil: unknown.
func (g *gpus) devices() []gpu.Device {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inv == nil || time.Since(g.at) > inventoryMaxAge {
		return nil
	}
	return g.inv.Devices
}

// refuse says why a task can't be given a device; nil: nothing speaks against it.
func (g *gpus) refuse(uuid string) error {
	devices := g.devices()
	if devices == nil {
		last, _ := g.stateOf(uuid)
		return g.refuseWithheld(&last) // if nothing is known, the CDI specs have the word
	}
	i := slices.IndexFunc(devices, func(d gpu.Device) bool { return d.UUID == uuid })
	switch {
	case i < 0 && g.cards.has(uuid):
		return unfitError(fmt.Sprintf("GPU %s of this host is gone", uuid))
	case i < 0:
		return fmt.Errorf("this host has no GPU %s", uuid)
	case g.withheld(&devices[i]) != "":
		return g.refuseWithheld(&devices[i])
	case !usable(&devices[i]):
		return fmt.Errorf("GPU %s is divided into MIG devices: a task can only be given one of those", uuid)
	}
	return nil
}

// overlap says whether two devices are the same piece of hardware, as a GPU and
// its MIG devices are.
func (g *gpus) overlap(a, b string) bool {
	if a == b {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.seen[a].Parent == b || g.seen[b].Parent == a
}

// Ways of metering what a GPU did, best first.
const (
	meteringAccounting = "accounting" // utilisation samples, and the driver's accounts at the end
	meteringSampled    = "sampled"    // utilisation samples
	meteringNone       = "none"       // only the time held, which is what is billed
)

// info is what hostd says of its GPUs; nil: it has none and should have none.
func (g *gpus) info() *hostapi.GPUInfo {
	if !g.wanted() {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	info := &hostapi.GPUInfo{Metering: meteringNone}
	known := g.inv != nil && time.Since(g.at) <= inventoryMaxAge
	if !known {
		why := g.err
		if why == nil {
			why = errors.New("not listed yet")
		}
		info.Problems = append(info.Problems, fmt.Sprintf("the GPUs are not known: %v", why))
		if !driverLoaded() {
			info.Faulty = g.cards.missing(nil)
			info.Problems = append(info.Problems, info.Faulty...)
		}
		return info
	}
	info.DriverVersion, info.CUDAVersion, info.WithoutSpec = g.inv.DriverVersion, g.inv.CUDAVersion, g.noSpec
	info.Problems = slices.Concat(g.inv.Problems, g.setupFaults(g.inv.Devices))
	info.Faulty = slices.Concat(g.faulty(g.inv.Devices), g.cards.missing(g.inv.Devices))
	accounting, sampled, n := true, true, 0
	for _, d := range g.inv.Devices {
		device := hostapi.GPUDevice{UUID: d.UUID, Model: d.Model, MemoryMiB: d.MemoryMiB, MIG: d.MIG, Parent: d.Parent, Compute: d.Compute, Withheld: g.withheld(&d)}
		device.Verdict = string(g.verdict(&d).Verdict)
		if problem := g.addTrial(&device, &d); problem != "" {
			info.Faulty = append(info.Faulty, problem)
		}
		info.Devices = append(info.Devices, device)
		if !usable(&d) {
			continue
		}
		n++
		sampled = sampled && d.Samples
		accounting = accounting && d.Samples && d.Accounting != nil && *d.Accounting
	}
	switch {
	case n == 0:
		info.Problems = append(info.Problems, "no GPU was found")
	case accounting:
		info.Metering = meteringAccounting
	case sampled:
		info.Metering = meteringSampled
	}
	info.Problems = append(info.Problems, info.Faulty...)
	if g.uncovered != nil {
		info.Problems = append(info.Problems, strings.ReplaceAll(g.uncovered.Error(), "\n", "; "))
	}
	slices.Sort(info.Problems)
	return info
}
