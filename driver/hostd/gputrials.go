package hostd

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
)

const (
	// trialLimit allows for a driver without persistence mode, which initialises its cards first.
	trialLimit = time.Minute
	// trialRetry is how long a failed trial stands, so that a repair needs no restart.
	trialRetry = time.Minute
)

// cudaRunner is a runner that can give tasks GPUs.
type cudaRunner interface {
	TryCUDA(ctx context.Context, probe, uuid string) (*gpu.CUDAStart, error)
}

// trials runs CUDA on cards, and keeps the results. Those are in memory, so every boot begins without any.
type trials struct {
	cfg    GPUConfig
	log    *slog.Logger
	runner cudaRunner    // nil: no card is tried
	turn   chan struct{} // one trial runs at a time

	mu      sync.Mutex
	results map[string]trialResult // by UUID
	trying  string                 // the card whose trial runs
}

// cardState is what a trial's result depends on.
type cardState struct {
	driver string
	xids   uint64
}

type trialResult struct {
	cardState
	gpu.CUDAStart
	at      time.Time
	fault   string // as in gpu.Device
	doubted bool   // the card stays for sale, but its next task waits for another trial
}

func newTrials(cfg GPUConfig, log *slog.Logger) *trials {
	return &trials{cfg: cfg, log: log, turn: make(chan struct{}, 1), results: map[string]trialResult{}}
}

// result returns a card's last result with this driver, and whether there is one.
func (t *trials) result(uuid, driver string) (trialResult, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v, found := t.results[uuid]
	return v, found && v.driver == driver || t.runner == nil
}

func (t *trials) set(uuid string, v trialResult) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.results[uuid] = v
}

func (t *trials) setTrying(uuid string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trying = uuid
}

func (t *trials) isTrying(uuid string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trying == uuid
}

// doubt has cards tried again, because their task has failed.
func (t *trials) doubt(uuids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, uuid := range uuids {
		if v, found := t.results[uuid]; found {
			v.doubted = true
			t.results[uuid] = v
		}
	}
}

func (t *trials) isDue(uuid string, state cardState) bool {
	v, found := t.result(uuid, state.driver)
	return t.runner != nil && (!found || v.doubted || v.cardState != state || v.fault != "" && time.Since(v.at) > trialRetry)
}

// ensure tries a card if that is due, and if isFree says so once it is the card's turn.
func (t *trials) ensure(ctx context.Context, uuid string, state cardState, isFree func() bool) error {
	if !t.isDue(uuid, state) {
		return nil
	}
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !t.isDue(uuid, state) || !isFree() {
		return nil
	}
	t.setTrying(uuid)
	defer t.setTrying("")
	v := t.run(ctx, uuid)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	v.cardState, v.at = state, time.Now()
	t.set(uuid, v)
	t.log.Info("CUDA was tried on a GPU", "uuid", uuid, "fault", v.fault)
	return nil
}

func (t *trials) run(ctx context.Context, uuid string) trialResult {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	probe, err := gpu.FindProbe(t.cfg.Probe)
	if err != nil {
		return trialResult{fault: trialFault(err)}
	}
	started, err := t.runner.TryCUDA(ctx, probe, uuid)
	if err != nil {
		return trialResult{fault: trialFault(err)}
	}
	if started.Unified && !t.cfg.UnifiedMemory {
		return trialResult{fault: "uses the machine's own memory, all of which a task could take through CUDA: set gpu.unified_memory = true in hostd.hcl to allow that, and restart joule-hostd"}
	}
	return trialResult{CUDAStart: *started}
}

// trialFault adds advice to the error of a trial.
func trialFault(err error) string {
	text := strings.ReplaceAll(err.Error(), "\n", "; ")
	advice := "reboot, then run joule join"
	switch {
	case strings.Contains(text, "error 802,"): // CUDA_ERROR_SYSTEM_NOT_READY
		advice = "run systemctl enable --now nvidia-fabricmanager, once NVIDIA's Fabric Manager of the driver's version is installed"
	case strings.Contains(text, "libcuda.so.1"), strings.Contains(text, "error 221,"): // CUDA_ERROR_JIT_COMPILER_NOT_FOUND
		advice = "run joule join, once the driver's CUDA libraries are installed (on Debian, libcuda1)"
	}
	return "can't run CUDA in a container (" + text + "): " + advice
}
