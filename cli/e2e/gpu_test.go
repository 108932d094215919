package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/internal/model/hubtest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const gpuDevicePlugin = "nomad-device-joule"

// gpuUUIDs are the cards that are sold and have a CDI spec.
var gpuUUIDs = []string{"GPU-e2e-a", "GPU-e2e-b", "GPU-e2e-small"}

// gpuCluster starts a cluster with one host, which sells the stub's cards with gpuUUIDs. gpuExtra goes into hostd's gpu block.
func gpuCluster(t *testing.T, cfg devcluster.Config, stub *nvmlstub.Stub, gpuExtra string) *fixture {
	p := programsOrSkip(t)
	probe := filepath.Join(filepath.Dir(p.Joule), "joule-gpu-probe")
	if _, err := os.Stat(probe); err != nil {
		t.Skipf("needs %s (make build)", probe)
	}
	f := ownFixture(t)
	cdi := filepath.Join(f.dir, "cdi")
	p.PluginDir = gpuPluginDir(t, f.dir, p.PluginDir)
	writeGPUSpecs(t, cdi, stub, gpuUUIDs)
	sell := fmt.Sprintf("cores = 1\ngpus = [\"%s\"]\n", strings.Join(gpuUUIDs, `", "`))
	if cfg.Measure {
		sell += "memory = \"1100MiB\"\n" // keeps the memory challenge short
	}
	cfg.Dir, cfg.LogDir, cfg.Out, cfg.Programs, cfg.Tokens = f.dir, filepath.Join(f.dir, "logs"), os.Stderr, p, true
	cfg.Registries = append(cfg.Registries, f.registry.Listener.Addr().String())
	cfg.Hosts = []devcluster.HostSpec{{Name: "crowd-1", Supplier: "home-lab", Class: "crowd", Offer: &joulev1.Prices{GpuNusdPerHour: 3_600_000_000},
		AgentExtra: fmt.Sprintf("plugin %q {\n  config {\n    hostd_config = %q\n  }\n}\n", gpuDevicePlugin, filepath.Join(f.dir, "crowd-1", "hostd.hcl")),
		HostdExtra: fmt.Sprintf("gpu {\nprobe = %q\nlibrary = %q\ncdi_dirs = [%q]\nrequired = true\n%s}\nsell {\n%s}\n", probe, stub.Path, cdi, gpuExtra, sell)}}
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	var err error
	f.cluster, err = devcluster.Start(ctx, cfg)
	succeed(t, err)
	succeed(t, f.cluster.Seed(ctx))
	return f
}

// PoCL answers for each card. The H100 has room for only 16 MiB, since it is small and a desktop uses most of it.
// The test runs alone, since a host must answer its challenges in time.
func TestGPUsAreMeasured(t *testing.T) {
	nvmlstub.NeedPoCL(t)
	preparePrograms(t)
	stub := nvmlstub.Build(t, false)
	stub.Set("driver 550.54.15", "gpu GPU-e2e-a NVIDIA H100", "mem GPU-e2e-a 1024 880", "gpu GPU-e2e-small NVIDIA Tiny", "mem GPU-e2e-small 64 0",
		"gpu GPU-e2e-b NVIDIA Sizeless")
	// After a round that a stalled machine has spoilt, the next one comes within minutes.
	cfg := devcluster.Config{Measure: true, ServerExtra: "market {\n  measure_every = \"1m\"\n}\n"}
	f := gpuCluster(t, cfg, stub, fmt.Sprintf("opencl_platform = %q\n", nvmlstub.PoCL))
	c := newCustomer(t, f)
	eventually(t, 5*time.Minute, "measured cards", func() error {
		_, err := outcomeIs(c.command("market", "--gpu", "Tiny", "--output", "json"), 0, `"gpu_claimed_mib": ?64,\s*"gpu_measured_mib": ?56,`)
		return err
	})
	c.types(0, `CLAIMED GIB +SHOWN GIB +GB/S.*H100 +crowd +1 of 1 +1\.0 +0\.0 +[1-9].*Sizeless +crowd +0 of 1 +0\.0 +unmeasured`, "market", "--gpu", "any")
	c.types(124, "1 host without such a GPU", "run", "--gpu-memory", "24GiB", "--memory", "32", "--max-wait", "2s", c.image)
}

// A real agent hands a GPU out, the task gets it and no other, and its customer
// pays for the milliseconds that it was held.
func TestGPUOnARealAgent(t *testing.T) {
	besideOthers(t)
	stub := nvmlstub.Build(t, false)
	cards := []string{"driver 550.54.15", "cuda 12040", "gpu GPU-e2e-a NVIDIA H100", "compute GPU-e2e-a 9.0", "mem GPU-e2e-a 81559 0", "accounting GPU-e2e-a 1", "energy GPU-e2e-a 100",
		"gpu GPU-e2e-b NVIDIA H100", "compute GPU-e2e-b 9.0", "mem GPU-e2e-b 81559 0", "accounting GPU-e2e-b 1", "energy GPU-e2e-b 100",
		"gpu GPU-e2e-small NVIDIA GT 1030", "mem GPU-e2e-small 2048 0", "accounting GPU-e2e-small 1",
		"gpu GPU-e2e-kept NVIDIA H100", "mem GPU-e2e-kept 81559 0", "accounting GPU-e2e-kept 1"}
	stub.Set(cards...)
	hub := hubtest.New(t)
	f := gpuCluster(t, withBucket(t, devcluster.Config{Registries: hub.Hosts()}), stub, "")
	ctx := t.Context()
	// Only the price of the model that Nomad hands out gives the charge that is checked below.
	if _, err := f.cluster.API.SetOffer(ctx, &joulev1.SetOfferRequest{Key: "by-model", Host: "crowd-1", Prices: &joulev1.Prices{GpuNusdPerHour: 9_000_000_000},
		GpuPrices: &joulev1.GpuPrices{Models: []*joulev1.GpuPrice{{Model: "GT 1030", GpuNusdPerHour: 20_000_000}, {Model: "H100", GpuNusdPerHour: 3_600_000_000}}}}); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "GPU attributes", func() error {
		node, err := f.node(f.cluster.Hosts[0])
		if err != nil {
			return err
		}
		if groups := node.NodeResources.Devices; len(groups) != 2 {
			return fmt.Errorf("it has %d groups of devices, want one for each model", len(groups))
		}
		for name, want := range map[string]string{"model": "NVIDIA GT 1030, NVIDIA H100", "count": "3", "memory_mib": "2048", "metering": "accounting", "cuda_version": "12.4", "problem": ""} {
			if got := node.Attributes["driver.joule.gpu."+name]; got != want {
				return fmt.Errorf("%s is %q, want %q", name, got, want)
			}
		}
		return nil
	})

	gpus := func(n uint64) func(*api.Job) {
		return func(j *api.Job) {
			work := j.TaskGroups[0].Tasks[0]
			work.Resources.Devices = []*api.RequestedDevice{{Name: "nvidia/gpu", Count: &n, Constraints: []*api.Constraint{
				api.NewConstraint("${device.model}", "regexp", "H100"), api.NewConstraint("${device.attr.memory}", ">=", "1 GiB")}}}
			work.Env = map[string]string{"NVIDIA_VISIBLE_DEVICES": "all"}
		}
	}
	_, alloc := f.submit(t, task{command: "/bin/sh", args: []string{"-c",
		`set -e; test "$NVIDIA_VISIBLE_DEVICES" = void; test -n "$GOT"; test "$GOT" != GPU-e2e-small; test "$(nproc)" = 1; ls /dev/nvidia?; test -s /opt/nvidia/libnvidia-ml.so.1; sleep 1.2`}, mutate: gpus(1)})
	defer func() {
		if a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil); t.Failed() && err == nil {
			t.Logf("its events: %s", taskEvents(a))
		}
	}()
	lease := f.closed(t, alloc)
	a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
	if err != nil {
		t.Fatal(err)
	}
	if s := a.TaskStates["main"]; s == nil || s.Failed {
		t.Errorf("task failed: %s", taskEvents(a))
	}
	b := lease.GetBilled()
	if lease.GetResources().GetGpus() != 1 || b.GetGpuMs() != b.GetWallMs() || b.GetGpuMs() < 1200 {
		t.Errorf("billed: got %v for %v, want one GPU for the whole time", b, lease.GetResources())
	}
	// 3.60 USD per hour are 1000 nUSD per ms.
	if got, want := lease.GetChargedNusd(), int64(b.GetGpuMs())*1000; got != want {
		t.Errorf("charged: got %d nUSD, want %d", got, want)
	}

	// Both at once, and then a third finds none: neither the small card nor the one that the owner keeps.
	holder, both := f.submit(t, task{command: "/bin/sleep", args: []string{"600"}, mutate: gpus(2)})
	held := f.running(t, both)
	_, third := f.submitUnplaced(t, gpus(1))
	if third != "" {
		t.Errorf("a third GPU was handed out to allocation %s", third)
	}
	f.nomad(t, "job", "stop", "-detach", holder)
	closed := f.closed(t, both)
	if b := closed.GetBilled(); closed.GetId() != held.GetId() || b.GetGpuMs() != 2*b.GetWallMs() {
		t.Errorf("billed: got %v, want two GPUs for the whole time", b)
	}

	t.Run("an app", func(t *testing.T) {
		c := newCustomer(t, f)
		c.types(7, "1 host without such a GPU", "deploy", c.image, "--gpu", "H10")
		flags := []string{"deploy", c.image, "--gpu", "h100", "--max", "1", "--command", servePage}
		c.soonSees("about 3.60 USD an hour", append(flags, "--dry-run")...)
		c.types(0, "no gateway.*at most 3.60 USD an hour", flags...)
		eventually(t, time.Minute, "the card's use", func() error {
			now := time.Now().UnixMicro()
			cards = append(cards, fmt.Sprint("sample GPU-e2e-a ", now, " 50"), fmt.Sprint("sample GPU-e2e-b ", now, " 50"))
			stub.Set(cards...)
			_, err := outcomeIs(c.command("top", "busybox"), 0, `MiB +[1-9]\d?% `)
			return err
		})
		c.types(0, "", "stop", "busybox")
	})
	t.Run("a run fits its host", func(t *testing.T) { fitsItsHost(newCustomer(t, f)) })
	t.Run("the tutorial", func(t *testing.T) { followsTheGPUTutorial(newCustomer(t, f), hub) })

	// A job that asks only the host for an H100 isn't run on its other card.
	_, wrong := f.submit(t, task{command: "/bin/true", mutate: func(j *api.Job) {
		j.Constrain(api.NewConstraint("${attr.driver.joule.gpu.model}", "regexp", "H100"))
		j.TaskGroups[0].Tasks[0].Resources.Devices = []*api.RequestedDevice{{Name: "nvidia/gpu/NVIDIA GT 1030"}}
	}})
	eventually(t, time.Minute, "a refusal", func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(wrong, nil)
		if err == nil && !strings.Contains(taskEvents(a), "Nomad chose that host's NVIDIA GT 1030") {
			err = errors.New(taskEvents(a))
		}
		return err
	})
}

// submitUnplaced registers a job that finds no room and returns its allocation,
// which there should not be.
func (f *fixture) submitUnplaced(t *testing.T, mutate func(*api.Job)) (job, alloc string) {
	t.Helper()
	job = "unplaced"
	j := api.NewBatchJob(job, job, "global", 50)
	namespace := "acme"
	j.Namespace, j.Datacenters = &namespace, []string{"*"}
	work := api.NewTask("main", "joule")
	work.Config = map[string]any{"command": "/bin/true"}
	work.Resources = &api.Resources{CPU: pointer(100), MemoryMB: pointer(64)}
	j.AddTaskGroup(api.NewTaskGroup("main", 1).AddTask(work))
	mutate(j)
	if _, _, err := f.cluster.NomadAPI.Jobs().Register(j, &api.WriteOptions{Namespace: namespace}); err != nil {
		t.Fatalf("register job: %v", err)
	}
	defer f.cluster.NomadAPI.Jobs().Deregister(job, true, &api.WriteOptions{Namespace: namespace})
	eventually(t, 20*time.Second, "an evaluation", func() error {
		evals, _, err := f.cluster.NomadAPI.Jobs().Evaluations(job, &api.QueryOptions{Namespace: namespace})
		if err != nil {
			return err
		}
		for _, e := range evals {
			if e.Status == "blocked" || e.Status == "complete" {
				return nil
			}
		}
		return errors.New("none is complete")
	})
	allocs, _, err := f.cluster.NomadAPI.Jobs().Allocations(job, true, &api.QueryOptions{Namespace: namespace})
	if err != nil {
		t.Fatal(err)
	}
	if len(allocs) > 0 {
		return job, allocs[0].ID
	}
	return job, ""
}

// gpuPluginDir is a plugin_dir with our driver and the device plugin.
func gpuPluginDir(t *testing.T, dir, drivers string) string {
	t.Helper()
	out := filepath.Join(dir, "plugins")
	if err := os.Mkdir(out, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{pluginName, gpuDevicePlugin} {
		if err := os.Symlink(filepath.Join(drivers, pluginName), filepath.Join(out, name)); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// writeGPUSpecs describes the devices as nvidia-ctk does.
func writeGPUSpecs(t *testing.T, dir string, stub *nvmlstub.Stub, uuids []string) {
	t.Helper()
	var list []string
	for i, u := range uuids {
		list = append(list, fmt.Sprintf(`{"name": %q, "containerEdits": {"env": ["GOT=%s"], "deviceNodes": [{"path": "/dev/nvidia%d", "hostPath": "/dev/null"}]}}`, u, u, i))
	}
	text := fmt.Sprintf(`{"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [%s], "containerEdits": {
		"env": ["NVIDIA_VISIBLE_DEVICES=void", "LD_LIBRARY_PATH=/opt/nvidia"], "mounts": [%s]}}`, strings.Join(list, ", "), stub.Mount())
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "nvidia.json"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
