package probe_test

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestFabricAndXids(t *testing.T) {
	stub := nvmlstub.BuildWithHealth(t)
	lines := []string{"cuda 12080", "gpu GPU-pcie X", "fabric GPU-pcie 0 0", "compute GPU-pcie 8.9", "gpu GPU-joined X", "fabric GPU-joined 3 0",
		"gpu GPU-unstarted X", "fabric GPU-unstarted 1 0", "gpu GPU-waiting X", "fabric GPU-waiting 2 0", "gpu GPU-failed X", "fabric GPU-failed 3 999",
		"gpu GPU-stuck X", "gpu GPU-crashed X", "gpu GPU-broken X", "mig GPU-broken 1", "slice GPU-broken MIG-a 1 1"}
	stub.Set(lines...)
	c := client(t, stub.Path)
	if _, err := c.Inventory(t.Context()); err != nil {
		t.Fatal(err)
	}
	stub.Set(append(lines, "xid GPU-stuck 109", "xid GPU-crashed 31", "xid GPU-crashed 43", "xid GPU-broken 119", "xid GPU-broken 45")...)
	faults := map[string]string{"GPU-unstarted": "Fabric Manager", "GPU-waiting": "Fabric Manager", "GPU-failed": "failed to join", "GPU-broken": "Xid 119", "MIG-a": "Xid 119"}
	xids := map[string]uint64{"GPU-stuck": 1, "GPU-crashed": 2, "GPU-broken": 2, "MIG-a": 2}
	for range 2 { // a fault outlasts its event
		inv, err := c.Inventory(t.Context())
		if err != nil || inv.CUDAVersion != "12.8" || inv.Devices[0].Compute != "8.9" || inv.Devices[1].Compute != "" {
			t.Fatalf("got %+v, %v", inv, err)
		}
		for _, d := range inv.Devices {
			if want := faults[d.UUID]; !strings.Contains(d.Fault, want) || (want == "") != (d.Fault == "") || d.Xids != xids[d.UUID] {
				t.Errorf("%s: got %q and %d Xids, want %q and %d", d.UUID, d.Fault, d.Xids, want, xids[d.UUID])
			}
		}
	}
}

func TestWhatAReadingSaysOfACardThatMisbehaves(t *testing.T) {
	const lookUp, byIndex = "fail nvmlDeviceGetHandleByUUID ", "fail nvmlDeviceGetHandleByIndex_v2 "
	for name, c := range map[string]struct {
		lines                    []string
		isBroken, isLost, isDark bool
	}{
		"a fatal Xid, then timeouts":     {lines: []string{"xid GPU-a 119", lookUp + "10"}, isBroken: true},
		"a fatal Xid, then a reset":      {lines: []string{"xid GPU-a 119", "fail nvmlDeviceGetTotalEnergyConsumption 16"}, isBroken: true},
		"a search that times out":        {lines: []string{lookUp + "999", byIndex + "10"}, isDark: true},
		"a handle that outlasts its GPU": {lines: []string{"fail nvmlDeviceGetUUID 999"}, isLost: true},
	} {
		stub := nvmlstub.BuildWithHealth(t)
		stub.Set("gpu GPU-a X")
		probe, query := client(t, stub.Path), []gpu.Query{{UUID: "GPU-a"}}
		testkit.Must(probe.Read(t.Context(), query))
		stub.Set(append([]string{"gpu GPU-a X"}, c.lines...)...)
		got := testkit.Must(probe.Read(t.Context(), query))[0]
		if (got.Broken != "") != c.isBroken || got.Lost != c.isLost || (got.Error != "") != c.isDark {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestReadingsResumeAfterTheDriverHasFailed(t *testing.T) {
	stub := nvmlstub.BuildWithHealth(t)
	stub.Set("gpu GPU-a X", "fail nvmlDeviceGetCount_v2 999")
	probe, query := client(t, stub.Path), []gpu.Query{{UUID: "GPU-a"}}
	if readings, err := probe.Read(t.Context(), query); err == nil {
		t.Errorf("without a driver: got %+v", readings)
	}
	stub.Set("gpu GPU-a X")
	if got := testkit.Must(probe.Read(t.Context(), query))[0]; got.Error != "" || got.Lost {
		t.Errorf("afterwards: got %+v", got)
	}
}

func TestStartCUDA(t *testing.T) {
	stub := nvmlstub.Build(t, false)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"":                          `{"memory_mib":1024,"unified":false}`,
		"unified 122000":            `{"memory_mib":122000,"unified":true}`,
		"fail cuInit 802":           "cuInit returned error 802, system not yet initialized",
		"fail cuCtxCreate_v2 46":    "cuCtxCreate returned error 46",
		"fail cuModuleLoadData 221": "cuModuleLoadData returned error 221",
		"visible 2":                 "would see 2",
		"miscounts 1":               "a kernel computed",
	} {
		stub.Set(line)
		cmd := exec.Command(self, gpu.StartCUDAArg, stub.Path)
		cmd.Args[0] = "joule-gpu-probe"
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), want) || (err == nil) != (want[0] == '{') {
			t.Errorf("%q: got %q, %v, want %q", line, out, err, want)
		}
	}
}

func TestAReadingHasFatalErrors(t *testing.T) {
	stub := nvmlstub.BuildWithHealth(t)
	lines := []string{"gpu GPU-reset X", "recovery GPU-reset 1", "gpu GPU-reboot X", "recovery GPU-reboot 2", "gpu GPU-drain X", "recovery GPU-drain 4",
		"gpu GPU-fine X", "recovery GPU-fine 0", "gpu GPU-old X", "gpu GPU-divided X", "mig GPU-divided 1", "slice GPU-divided MIG-a 1 1"}
	stub.Set(lines...)
	c := client(t, stub.Path)
	readOne(t, c, "GPU-fine", 0) // a new probe must subscribe to events without waiting for an inventory
	stub.Set(append(lines, "xid GPU-divided 119", "xid GPU-fine 109")...)
	for uuid, want := range map[string]string{"GPU-reset": "action 1", "GPU-reboot": "action 2", "MIG-a": "Xid 119", "GPU-drain": "", "GPU-fine": "", "GPU-old": ""} {
		if got := readOne(t, c, uuid, 0).Broken; !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", uuid, got, want)
		}
	}
	if inv, err := c.Inventory(t.Context()); err != nil || !strings.Contains(inv.Devices[2].Fault, "action 4") || inv.Devices[3].Fault != "" {
		t.Errorf("got %+v, %v, want no new work for the card that is to be drained", inv, err)
	}
}

func TestAnUnknownErrorMeansLostOnlyIfTheDriverWorks(t *testing.T) {
	stub := nvmlstub.Build(t, false)
	lines := []string{"gpu GPU-a X", "fail nvmlDeviceGetHandleByUUID 999", "fail nvmlDeviceGetHandleByIndex_v2 999"}
	stub.Set(lines...)
	c := client(t, stub.Path)
	if got := readOne(t, c, "GPU-a", 0); !got.Lost {
		t.Errorf("got %+v, want it lost", got)
	}
	stub.Set(append(lines, "fail nvmlDeviceGetCount_v2 999")...)
	if got := readOne(t, c, "GPU-a", 0); got.Lost || got.Error == "" {
		t.Errorf("with a broken driver: got %+v, want an error", got)
	}
}

func TestACardWithoutSamplesTellsItsUtilisation(t *testing.T) {
	stub := nvmlstub.Build(t, false)
	stub.Set("gpu GPU-idle X", "utilization GPU-idle 0", "gpu GPU-busy X", "utilization GPU-busy 0", "sample GPU-busy 5 90",
		"gpu GPU-jetson X", "utilization GPU-jetson 0", "nosamples GPU-jetson")
	c := client(t, stub.Path)
	for uuid, want := range map[string]bool{"GPU-idle": true, "GPU-busy": false, "GPU-jetson": false} {
		if got := readOne(t, c, uuid, 0); (got.BusyPercent != nil) != want {
			t.Errorf("%s: got %+v", uuid, got)
		}
	}
}

// Together, the answers take longer than a hang.
func TestASlowProbeWithAQueueIsNotKilled(t *testing.T) {
	testkit.Slow(t)
	stub := nvmlstub.Build(t, false)
	stub.Set("gpu GPU-a X", "slow nvmlDeviceGetHandleByUUID 100")
	c := client(t, stub.Path, func(cfg *gpu.Config) { cfg.Hang = 3 * time.Second })
	readOne(t, c, "GPU-a", 0)
	var readers sync.WaitGroup
	for range 40 {
		readers.Go(func() {
			if _, err := c.Read(t.Context(), []gpu.Query{{UUID: "GPU-a"}}); err != nil {
				t.Error(err)
			}
		})
	}
	readers.Wait()
}
