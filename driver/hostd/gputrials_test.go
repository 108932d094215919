package hostd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/internal/testkit"
)

type countingCUDA struct {
	trials int
	result gpu.CUDAStart
	err    error
}

func (c *countingCUDA) TryCUDA(context.Context, string, string) (*gpu.CUDAStart, error) {
	c.trials++
	return &c.result, c.err
}

// triedGPUs returns the GPUs of a host whose only spec has these devices.
func triedGPUs(t *testing.T, cfg GPUConfig, cuda *countingCUDA, devices ...string) *gpus {
	cfg.Set, cfg.Probe, cfg.CDIDirs = true, "/bin/sh", []string{t.TempDir()}
	var list []string
	for _, name := range devices {
		list = append(list, `{"name": "`+name+`", "containerEdits": {"env": ["A=1"]}}`)
	}
	spec := `{"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [` + strings.Join(list, ",") + `]}`
	if err := os.WriteFile(filepath.Join(cfg.CDIDirs[0], "nvidia.json"), []byte(spec), 0o644); err != nil {
		t.Fatal(err)
	}
	g := newGPUs(cfg, slog.New(slog.DiscardHandler))
	g.trials.runner = cuda
	return g
}

func TestWhenACardIsTried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cuda := &countingCUDA{}
		g := triedGPUs(t, GPUConfig{}, cuda, "GPU-a")
		sees := func(driver string, xids uint64) {
			g.note(&gpu.Inventory{DriverVersion: driver, Devices: []gpu.Device{{UUID: "GPU-a", Xids: xids}}}, nil)
		}
		check := func(what string, soldBefore bool, trials int, soldAfter bool) {
			t.Helper()
			cuda.trials = 0
			before := g.info().Devices[0].Withheld
			err := g.awaitReady(t.Context(), []string{"GPU-a"})
			after := g.info()
			if (before == "") != soldBefore || cuda.trials != trials || (after.Devices[0].Withheld == "") != soldAfter || (err == nil) != soldAfter || (len(after.Problems) == 0) != soldAfter {
				t.Errorf("%s: got %q, %d trials, %v and %+v", what, before, cuda.trials, err, after)
			}
		}
		sees("570", 0)
		check("after a boot", false, 1, true)
		check("nothing new", true, 0, true)
		g.trials.doubt([]string{"GPU-a"})
		check("after a failed task", true, 1, true)
		sees("580", 0)
		check("with another driver", false, 1, true)
		sees("580", 1)
		cuda.err = errors.New("cuInit returned error 999")
		check("after an Xid", true, 1, false)
		cuda.err = nil
		check("right after a failure", false, 0, false)
		time.Sleep(trialRetry + time.Second)
		sees("580", 1)
		check("after a repair", false, 1, true)
	})
}

func TestUnifiedMemoryIsSoldOnlyIfAllowed(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		g := triedGPUs(t, GPUConfig{UnifiedMemory: allowed}, &countingCUDA{result: gpu.CUDAStart{MemoryMiB: 122_000, Unified: true}}, "GPU-a")
		g.note(&gpu.Inventory{Devices: []gpu.Device{{UUID: "GPU-a"}}}, nil)
		err := g.awaitReady(t.Context(), []string{"GPU-a"})
		card := g.info().Devices[0]
		if allowed && (err != nil || card.Withheld != "" || *card.MemoryMiB != 122_000) || !allowed && !strings.Contains(card.Withheld, "set gpu.unified_memory") {
			t.Errorf("allowed %v: got %+v, %v", allowed, card, err)
		}
	}
}

func TestWSL2SellsOnlyASingleCard(t *testing.T) {
	g := triedGPUs(t, GPUConfig{}, &countingCUDA{}, "all")
	g.note(&gpu.Inventory{Devices: []gpu.Device{{UUID: "GPU-a"}}}, nil)
	if err, info := g.awaitReady(t.Context(), []string{"GPU-a"}), g.info(); err != nil || len(info.Problems)+len(info.WithoutSpec) > 0 {
		t.Errorf("one card: got %v, %+v", err, info)
	}
	g.note(&gpu.Inventory{Devices: []gpu.Device{{UUID: "GPU-a"}, {UUID: "GPU-b"}}}, nil)
	if err := g.refuse("GPU-a"); err == nil || !strings.Contains(err.Error(), "WSL2") || len(g.sellable()) > 0 {
		t.Errorf("two cards: got %v, and %q for sale", err, g.sellable())
	}
}

// CUDA runs in a real container, with the libraries that the CDI spec gives it.
func TestRealCardIsSoldOnlyAfterCUDAHasRun(t *testing.T) {
	r := newImageRig(t, "")
	stub := nvmlstub.Build(t, false)
	card := []string{"driver 550.54.15", "cuda 12040", "gpu GPU-a NVIDIA H100"}
	stub.Set(card...)
	r.withGPUs(gpuConfig(t, stub, "GPU-a"))
	r.srv.Set(func(h *sessiontest.Hooks) { h.GPUs = 1 })
	r.await("the card's sale", func() bool { return r.gpuInfo().Devices[0].Withheld == "" })
	task := func(n int, tag, version string, args ...string) *hostapi.StartRequest {
		req := r.imageTask(n, r.push(tag, v1.Config{Entrypoint: []string{"/bin/escape"}, Env: []string{"NVIDIA_REQUIRE_CUDA=cuda>=" + version}}, nil), args...)
		req.Devices = []string{"GPU-a"}
		return req
	}

	st, err := r.client.Start(t.Context(), task(1, "new:1", "13.0", "sleep"))
	if err != nil || st.Pid != 0 || !st.Exit.Unsuited || st.Exit.MayPass {
		t.Fatalf("an image for CUDA 13: got %+v, %v", st, err)
	}

	failing := task(2, "old:1", "12.8", "sleep")
	if st, err = r.client.Start(t.Context(), failing); err != nil || st.Exit != nil {
		t.Fatalf("an image for CUDA 12.8: got %+v, %v", st, err)
	}
	stub.Set(append(card, "fail cuInit 802")...)
	if err := unix.Kill(st.Pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Wait(t.Context(), failing.ID); err != nil {
		t.Fatal(err)
	}
	next := task(3, "old:2", "12.8", "sleep")
	_, err = r.client.Start(t.Context(), next)
	if _, opened := r.srv.Lease(next.ID); opened || !isCode(err, hostapi.ErrRefused) || !strings.Contains(err.Error(), "cuInit returned error 802") {
		t.Errorf("after a failed task: got %v, and a lease: %v", err, opened)
	}

	r.kill()
	r.launch()
	r.await("the verdict", func() bool { info := r.gpuInfo(); return len(info.Devices) == 1 && !info.Devices[0].Untried })
	if info := r.gpuInfo(); !strings.Contains(info.Devices[0].Withheld, "nvidia-fabricmanager") || len(info.Problems) != 1 {
		t.Errorf("after a restart: got %+v", info)
	}
}

// newHangingTrial returns a hostd whose trial of its only card hangs, and the trial's cgroup.
func newHangingTrial(t *testing.T) (*realRig, *nvmlstub.Stub, *cgroup.Group) {
	r := newImageRig(t, "")
	stub := nvmlstub.Build(t, false)
	stub.Set("driver 550.54.15", "cuda 12040", "gpu GPU-a NVIDIA H100", "hang cuInit")
	r.withGPUs(gpuConfig(t, stub, "GPU-a"))
	r.await("the trial's process", func() bool {
		_, err := os.Stat(filepath.Join(r.runDir(), "gpu-trial", "pid"))
		return err == nil
	})
	return r.realRig, stub, testkit.Must(r.host.Group("gpu-trial-" + filepath.Base(r.runDir())))
}

func TestRealTrialEndsWithHostd(t *testing.T) {
	r, _, group := newHangingTrial(t)
	watch := testkit.StartStopwatch(t)
	r.terminate()
	if watch.Elapsed() > trialLimit/2 {
		t.Error("hostd has waited for the trial's time limit")
	}
	if r.hasTrial() || group.Exists() {
		t.Errorf("the trial's directory is left: %v, and its cgroup: %v", r.hasTrial(), group.Exists())
	}
}

// The next hostd finds no card, so it has no trial of its own that would replace the old one.
func TestRealTrialOfAKilledHostdIsRemoved(t *testing.T) {
	r, stub, group := newHangingTrial(t)
	r.kill()
	if !r.hasTrial() || !group.Exists() {
		t.Fatal("set-up: the killed hostd has left no trial")
	}
	stub.Set("driver 550.54.15")
	r.launch()
	r.await("the trial's removal", func() bool { return !r.hasTrial() && !group.Exists() })
}
