package gpukit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/release"
)

// Config holds the paths of the programs and libraries to use. "" means that a program is
// missing.
type Config struct {
	Probe       string // joule-gpu-probe
	LoadProgram string // joule-gpu-load
	Python      string // one that may have PyTorch
	SMI         string // nvidia-smi
	CTK         string // nvidia-ctk
	Library     string // NVIDIA's management library; "": the system's loader finds it
	CUDALibrary string
	Platform    string // of OpenCL; "": no challenge is tried
	CDIDirs     []string
	Window      time.Duration // how long the load runs, in whole seconds
}

// Find returns the Config of this machine for a kit in dir.
func Find(dir string) Config {
	return Config{
		Probe:       filepath.Join(dir, "joule-gpu-probe"),
		LoadProgram: filepath.Join(dir, "joule-gpu-load"),
		Python:      findProgram("python3"),
		SMI:         findProgram("nvidia-smi"),
		CTK:         findProgram("nvidia-ctk"),
		Library:     findLibrary("libnvidia-ml.so.1"),
		CUDALibrary: orName(findLibrary("libcuda.so.1"), "libcuda.so.1"),
		Platform:    gpu.NVIDIAPlatform,
		CDIDirs:     cdi.DefaultDirs(),
		Window:      20 * time.Second,
	}
}

// driverDirs are where containers and WSL keep the files of NVIDIA's driver, outside the
// usual search paths.
var driverDirs = []string{"/usr/local/nvidia", "/usr/lib/wsl", "/run/opengl-driver"}

func findProgram(name string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	for _, dir := range driverDirs {
		for _, sub := range []string{"bin", "lib"} {
			if path, err := exec.LookPath(filepath.Join(dir, sub, name)); err == nil {
				return path
			}
		}
	}
	return ""
}

// findLibrary searches LD_LIBRARY_PATH, which the probe doesn't inherit, and driverDirs,
// which the loader doesn't know. It returns "" if the library isn't there.
func findLibrary(name string) string {
	dirs := filepath.SplitList(os.Getenv("LD_LIBRARY_PATH"))
	for _, dir := range driverDirs {
		dirs = append(dirs, filepath.Join(dir, "lib64"), filepath.Join(dir, "lib"))
	}
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); filepath.IsAbs(path) && err == nil {
			return path
		}
	}
	return ""
}

func orName(path, name string) string {
	if path == "" {
		return name
	}
	return path
}

const (
	// answerWait bounds the wait for an answer: without persistence mode the library
	// initialises every GPU first.
	answerWait = 70 * time.Second
	// downWait is how long the probe may be down before the kit gives up.
	downWait = 3 * time.Second
)

// WindowMin is the shortest load that gives meaningful results.
const WindowMin = 4 * time.Second

type kit struct {
	cfg    Config
	smi    smi
	client *gpu.Client
	report *Report
	inv    *gpu.Inventory
}

// Run compares everything once.
func Run(ctx context.Context, cfg Config) *Report {
	k := &kit{cfg: cfg, smi: smi{cfg.SMI}, report: &Report{Release: release.Version(), Load: "none", Checks: []Check{}}}
	k.report.Machine = thisMachine(cfg.Probe, cfg.LoadProgram)
	if err := k.run(ctx); err != nil {
		k.report.Fault = err.Error()
	}
	k.report.anonymize()
	return k.report
}

func (k *kit) run(ctx context.Context) error {
	stop := k.start(ctx, "")
	err := k.loadInventory(ctx)
	if err != nil && !errors.Is(err, gpu.ErrDown) && k.cfg.Library != "" {
		stop()
		stop = k.start(ctx, k.cfg.Library)
		if err = k.loadInventory(ctx); err == nil {
			k.report.add(Check{What: "NVIDIA's library", Ours: k.cfg.Library, Verdict: OK,
				Note: fmt.Sprintf("the system's loader doesn't find it: hostd.hcl needs gpu { library = %q }", k.cfg.Library)})
		}
	}
	defer func() { stop() }()
	if err != nil {
		return err
	}
	k.checkInventory(ctx)
	k.checkRestarts(ctx)
	if d := k.idlest(ctx); d != nil {
		k.checkIdleSamples(ctx, d)
		k.checkIdleMemory(ctx, d)
		k.checkBrand(ctx, d)
		k.checkPyTorch(ctx)
		k.checkMetering(ctx, d)
		k.checkCUDAStart(ctx, d)
		k.checkChallenge(ctx, d)
	}
	k.checkCDISpecs(ctx)
	return context.Cause(ctx)
}

// start starts a client with its probe, until stop is called.
func (k *kit) start(ctx context.Context, library string) (stop func()) {
	cfg := gpu.Default()
	cfg.Probe, cfg.Library = k.cfg.Probe, library
	client := gpu.NewClient(cfg, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		client.Run(ctx)
	}()
	k.client = client
	return func() {
		cancel()
		<-ended
	}
}

// loadInventory waits for the probe's first inventory.
func (k *kit) loadInventory(ctx context.Context) error {
	inv, err := k.awaitInventory(ctx)
	if err != nil {
		switch m := k.report.Machine; {
		case !errors.Is(err, gpu.ErrDown):
		case m.Libc == "":
			return fmt.Errorf("%w (it needs %s, and this machine doesn't say that it has one)", err, m.LibcNeeded)
		case olderLibc(m.Libc, m.LibcNeeded):
			return fmt.Errorf("the probe needs %s, this machine has %s", m.LibcNeeded, m.Libc)
		}
		return err
	}
	k.inv, k.report.Machine.Driver = inv, inv.DriverVersion
	return nil
}

// awaitInventory asks the probe for its inventory, and retries for downWait while the probe
// is down.
func (k *kit) awaitInventory(ctx context.Context) (*gpu.Inventory, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	var why error
	for down := time.Now().Add(downWait); ; {
		inv, err := k.client.Inventory(ctx)
		if err == nil || !errors.Is(err, gpu.ErrDown) {
			return inv, err
		}
		if why == nil || errors.Is(err, gpu.ErrDied) {
			why = err
		}
		if time.Now().After(down) || !machine.Sleep(ctx, 50*time.Millisecond) {
			return nil, why
		}
	}
}

// idlest is the GPU or MIG device with the fewest processes; nil: there is none.
func (k *kit) idlest(ctx context.Context) *gpu.Device {
	var best *gpu.Device
	fewest := 0
	for i := range k.inv.Devices {
		d := &k.inv.Devices[i]
		if d.MIG != nil && *d.MIG {
			continue // only its slices can be used
		}
		readings, err := k.client.Read(ctx, []gpu.Query{{UUID: d.UUID}})
		if err != nil || readings[0].Lost || readings[0].Error != "" {
			continue
		}
		if n := len(readings[0].Processes); best == nil || n < fewest {
			best, fewest = d, n
		}
	}
	return best
}
