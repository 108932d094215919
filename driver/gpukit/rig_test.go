package gpukit

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/driver/gpu/probe"
)

// The test binary is also the probe.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "joule-gpu-probe" {
		os.Exit(probe.Main(os.Args[1:]))
	}
	os.Exit(m.Run())
}

const card = "GPU-11111111-2222-3333-4444-555555555555"

// rig is a machine with one GPU that doesn't exist: stubs of NVIDIA's two libraries and of
// nvidia-smi, which all say what the load program does.
type rig struct {
	t    *testing.T
	dir  string
	cfg  Config
	stub *nvmlstub.Stub

	// change rewrites what NVIDIA's management library says.
	change func(lines []string) []string

	samples []string
	lastUs  int64
	mj      float64
}

func compile(t *testing.T, out string, args ...string) {
	t.Helper()
	gcc, err := exec.LookPath("gcc")
	if err != nil {
		t.Skip("needs gcc to build the load program and a stub of CUDA")
	}
	for _, arg := range args {
		_, _ = os.Stat(arg) // Go's cache of test results then depends on the sources
	}
	if text, err := exec.Command(gcc, append([]string{"-O1", "-Wall", "-Wextra", "-Werror", "-o", out}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", out, err, text)
	}
}

func newRig(t *testing.T, old bool) *rig {
	t.Helper()
	r := &rig{t: t, dir: t.TempDir(), stub: nvmlstub.Build(t, old), change: func(l []string) []string { return l }}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r.cfg = Config{
		Probe: filepath.Join(r.dir, "joule-gpu-probe"), LoadProgram: filepath.Join(r.dir, "joule-gpu-load"), SMI: filepath.Join(r.dir, "nvidia-smi"),
		Library: r.stub.Path, CUDALibrary: filepath.Join(r.dir, "libcuda.so.1"), CDIDirs: []string{filepath.Join(r.dir, "cdi")}, Window: WindowMin,
	}
	compile(t, r.cfg.LoadProgram, "load/joule-gpu-load.c")
	compile(t, r.cfg.CUDALibrary, "-shared", "-fPIC", "testdata/cuda.c")
	script, err := os.ReadFile("testdata/nvidia-smi")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(r.cfg.SMI, script, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, r.cfg.Probe); err != nil {
		t.Fatal(err)
	}
	r.file("smi-list", "GPU 0: NVIDIA Made Up (UUID: "+card+")")
	r.file("smi-gpus", card+", 0, NVIDIA Made Up, 8192, 999.1, Enabled, Disabled")
	r.file("smi-query", "    Product Brand      : NVIDIA")
	r.file("smi-mig", card+", [N/A]")
	r.file("cdi/nvidia.yaml", "cdiVersion: 0.5.0\nkind: nvidia.com/gpu\ndevices:\n- name: "+card+"\n  containerEdits:\n    deviceNodes:\n    - path: /dev/null\n")
	return r
}

// file replaces a file whole.
func (r *rig) file(name string, lines ...string) {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path+".new", []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		r.t.Fatal(err)
	}
}

// run runs the kit while the GPU lives.
func (r *rig) run() *Report {
	r.t.Helper()
	var report *Report
	r.while(func() { report = Run(r.t.Context(), r.cfg) })
	var text bytes.Buffer
	if err := report.Text(&text); err != nil {
		r.t.Fatal(err)
	}
	r.t.Log(text.String())
	return report
}

// while keeps the GPU alive until fn returns.
func (r *rig) while(fn func()) {
	r.lastUs = time.Now().Add(-time.Second).UnixMicro()
	r.live()
	end, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				r.live()
			case <-end:
				return
			}
		}
	}()
	fn()
	close(end)
	<-ended
}

// live brings all that the stubs say up to now: 40 W, and 100 W more while a kernel
// runs.
func (r *rig) live() {
	log, err := os.ReadFile(filepath.Join(r.dir, "cuda.log"))
	if err != nil && !os.IsNotExist(err) {
		r.t.Error(err)
	}
	var busy []busyInterval
	var pid, held, left uint64
	for line := range strings.Lines(string(log)) {
		var a, b uint64
		switch {
		case scan(line, "busy %d %d", &a, &b):
			busy = append(busy, busyInterval{a, b})
		case scan(line, "holds %d %d", &a, &b):
			pid, held = a, b>>20+300 // with CUDA's own
		case scan(line, "left %d %d", &a, &b):
			left = a
		}
	}
	now := time.Now().Add(-20 * time.Millisecond).UnixMicro() // a kernel is logged at its end
	share := func(from int64) float64 {
		return float64(busyMs(busy, uint64(from), uint64(now))) * 1000 / float64(now-from)
	}
	r.mj += float64(now-r.lastUs) / 1000 * (40 + 100*share(r.lastUs))
	r.samples = append(r.samples, fmt.Sprintf("sample %s %d %.0f", card, now, min(100*share(r.lastUs), 100)))
	r.lastUs = now
	memory, process, account := uint64(500), "", ""
	if pid != 0 {
		account = fmt.Sprintf("account %s %d 0 %d 1", card, pid, busy0(busy))
		if left == pid {
			account = fmt.Sprintf("account %s %d %d %d 0", card, pid, (busy[len(busy)-1].until-busy0(busy))/1000, busy0(busy))
		} else {
			memory += held
			process = fmt.Sprintf("process %s %d %d", card, pid, held)
		}
	}
	r.stub.Set(r.change(slices.Concat([]string{"driver 999.1", "cuda 12080", "gpu " + card + " NVIDIA Made Up", "compute " + card + " 8.9", fmt.Sprintf("mem %s 8192 %d", card, memory), "accounting " + card + " 1",
		fmt.Sprintf("energy %s %.0f", card, r.mj), process, account}, r.samples[max(0, len(r.samples)-100):]))...)
	util := share(now - 1_000_000)
	r.file("smi-now", fmt.Sprintf("%.0f, %.2f, %d", 100*util, 40+100*util, memory))
	if process == "" {
		r.file("smi-apps", "")
	} else {
		r.file("smi-apps", fmt.Sprintf("%d, %d", pid, held))
	}
}

func busy0(busy []busyInterval) uint64 {
	if len(busy) == 0 {
		return uint64(time.Now().UnixMicro())
	}
	return busy[0].from
}

// verdicts are a report's, by what was compared and by whom.
func verdicts(r *Report) map[string]Verdict {
	out := map[string]Verdict{}
	for _, c := range r.Checks {
		out[strings.TrimSuffix(c.What+" / "+c.By, " / ")] = c.Verdict
	}
	return out
}
