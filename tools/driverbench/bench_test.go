// Package driverbench measures the driver as Nomad uses it: plugin, hostd, shims and
// runtime are real processes, the plugin is spoken to over go-plugin. Only the
// settlement server is the tests' own, in the process that measures.
package driverbench

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
)

var (
	out    = flag.String("out", "", "measure, and write the figures to this `FILE`")
	starts = flag.Int("starts", 40, "how many starts and stops to measure")
	only   = flag.Bool("only-starts", false, "measure nothing but these")
	away   = flag.Duration("away", 20*time.Millisecond, "how much later registry and settlement server answer, as those of other machines")
	freeze = flag.Int("freezes", 200, "how many times to freeze and thaw")
	many   = flag.Int("tasks", 200, "how many tasks to keep running")
	size   = flag.Int64("image-mib", 500, "how large an image to pull")
	window = flag.Duration("window", 20*time.Second, "how long to watch them")
)

// TestMain lets a copy of the test binary be the task that tells the time.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == tickerName {
		ticker(os.Args[1])
	}
	os.Exit(m.Run())
}

const tickerName = "ticker"

// clock is shared with a task that tells the time.
type clock struct {
	now atomic.Int64
	// resumed is when the task went on after it had stood still for 1 ms or more;
	// it is written where it is 0, so that whoever wants to know needn't spin.
	resumed atomic.Int64
}

// ticker tells the time for as long as it runs.
func ticker(path string) {
	c, err := sharedClock(path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	for last := mono(); ; {
		now := mono()
		if now-last > int64(time.Millisecond) {
			c.resumed.CompareAndSwap(0, now)
		}
		c.now.Store(now)
		last = now
	}
}

func sharedClock(path string) (*clock, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := unix.Mmap(int(f.Fd()), 0, int(unsafe.Sizeof(clock{})), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	return (*clock)(unsafe.Pointer(&b[0])), nil
}

func mono() int64 {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	return ts.Nano()
}

// TestMeasure writes build/bench-driver.json; docs/internals/performance.md has the figures. It
// is run by make bench-driver.
func TestMeasure(t *testing.T) {
	if *out == "" {
		t.Skip("measures only with -out FILE (make bench-driver)")
	}
	h := newHost(t)
	figures := map[string]float64{}
	note := func(name string, v float64) {
		figures[name] = math.Round(v*1000) / 1000
		t.Logf("%-28s %10.3f", name, v)
	}

	h.measureStarts(*starts, note)
	if *only {
		writeFigures(t, figures)
		return
	}

	id, clock := h.ticker()
	groups, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		t.Fatal(err)
	}
	group, err := groups.Group(hostapi.ContainerID(id))
	if err != nil {
		t.Fatal(err)
	}
	api := hostapi.NewClient(filepath.Join(h.dir, "data", "hostd.sock"))
	for _, by := range []struct {
		name         string
		freeze, thaw func() error
	}{
		{"", func() error { return group.Freeze(t.Context()) }, group.Thaw},
		{"hostd_", func() error { _, err := api.Freeze(t.Context(), id); return err }, func() error {
			_, err := api.Thaw(t.Context(), id, &hostapi.ThawRequest{})
			return err
		}},
	} {
		freezes, thaws := h.turns(*freeze, clock, by.freeze, by.thaw)
		note(by.name+"freeze_us_p50", quantile(freezes, 0.5))
		note(by.name+"freeze_us_p99", quantile(freezes, 0.99))
		note(by.name+"thaw_us_p50", quantile(thaws, 0.5))
		note(by.name+"thaw_us_p99", quantile(thaws, 0.99))
	}
	h.stop(id)

	ids := make([]string, *many)
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	begin := time.Now()
	for i := range ids {
		ids[i] = h.task("/bin/sleep", "1000")
		wg.Go(func() {
			slots <- struct{}{}
			h.start(ids[i])
			<-slots
		})
	}
	wg.Wait()
	note("start_200_tasks_s", time.Since(begin).Seconds())
	h.settle()
	hostd, plugin := h.hostdPid(), h.pluginPid()
	cpu := func() float64 { return cpuSeconds(t, hostd) + cpuSeconds(t, plugin) }
	hostdBefore, pluginBefore, from := cpuSeconds(t, hostd), cpuSeconds(t, plugin), time.Now()
	before := cpu()
	<-time.After(*window)
	took := time.Since(from).Seconds()
	note("core_share_200_tasks", 100*(cpu()-before)/took) // per cent of a core
	note("core_share_hostd", 100*(cpuSeconds(t, hostd)-hostdBefore)/took)
	note("core_share_plugin", 100*(cpuSeconds(t, plugin)-pluginBefore)/took)
	note("rss_mib_200_tasks", rss(t, hostd)+rss(t, plugin))
	note("rss_mib_hostd", rss(t, hostd))
	note("rss_mib_plugin", rss(t, plugin))
	var own, all []float64
	for _, id := range ids {
		pid := h.shimPid(id)
		own, all = append(own, private(t, pid)), append(all, rss(t, pid))
	}
	note("shim_rss_mib", quantile(own, 0.5))
	note("shim_rss_with_shared_mib", quantile(all, 0.5))
	for _, id := range ids {
		wg.Go(func() {
			slots <- struct{}{}
			h.stop(id)
			<-slots
		})
	}
	wg.Wait()

	// Last, for the disk has its work with it long after.
	pulled := pulls(t, *size, h.runtime)
	note("pull_s", pulled["joule"])
	for _, other := range []struct{ name, ratio string }{{"podman", "pull_ratio"}, {"skopeo", "pull_ratio_skopeo"}} {
		if took, ok := pulled[other.name]; ok {
			note("pull_"+other.name+"_s", took)
			note(other.ratio, pulled["joule"]/took)
		}
	}

	writeFigures(t, figures)
}

func writeFigures(t *testing.T, figures map[string]float64) {
	t.Helper()
	b, err := json.MarshalIndent(figures, "", "  ")
	if err == nil {
		err = os.WriteFile(*out, append(b, '\n'), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func quantile(v []float64, q float64) float64 {
	s := slices.Sorted(slices.Values(v))
	return s[min(int(q*float64(len(s))), len(s)-1)]
}

// ticker starts a task that tells the time.
func (h *host) ticker() (id string, c *clock) {
	h.t.Helper()
	id = h.task("/alloc/"+tickerName, "/alloc/time")
	shared := filepath.Join(h.allocOf(id), "alloc")
	self, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		h.t.Fatal(err)
	}
	file := filepath.Join(shared, "time")
	err = errors.Join(os.WriteFile(filepath.Join(shared, tickerName), self, 0o755), os.WriteFile(file, make([]byte, unsafe.Sizeof(clock{})), 0o666), os.Chmod(file, 0o666))
	if err != nil {
		h.t.Fatal(err)
	}
	if c, err = sharedClock(file); err != nil {
		h.t.Fatal(err)
	}
	h.start(id)
	h.await("the first tick", func() bool { return c.now.Load() != 0 })
	return id, c
}

// turns measures, in µs, how long it takes until a task stands still, and from
// the thaw to its first instruction.
func (h *host) turns(n int, c *clock, freeze, thaw func() error) (freezes, thaws []float64) {
	h.t.Helper()
	for range n {
		begin := mono()
		if err := freeze(); err != nil {
			h.t.Fatal(err)
		}
		freezes = append(freezes, float64(mono()-begin)/1e3)
		stands := c.now.Load()
		<-time.After(2 * time.Millisecond)
		if c.now.Load() != stands {
			h.t.Fatal("a frozen task goes on")
		}
		c.resumed.Store(0)
		begin = mono()
		if err := thaw(); err != nil {
			h.t.Fatal(err)
		}
		h.await("a thawed task's first instruction", func() bool { return c.resumed.Load() != 0 })
		thaws = append(thaws, float64(c.resumed.Load()-begin)/1e3)
	}
	return freezes, thaws
}

// cpuSeconds is what all threads of a process have used, by the scheduler.
func cpuSeconds(t *testing.T, pid int) float64 {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil || len(files) == 0 {
		t.Fatalf("process %d: got %d threads, %v", pid, len(files), err)
	}
	sum := 0.0
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			continue
		}
		ns, err := strconv.ParseFloat(strings.Fields(string(b))[0], 64)
		if err != nil {
			t.Fatal(err)
		}
		sum += ns / 1e9
	}
	return sum
}

// field sums lines of a file of /proc in kB, as MiB.
func field(t *testing.T, path string, names ...string) float64 {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	sum := 0.0
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) > 1 && slices.Contains(names, strings.TrimSuffix(f[0], ":")) {
			kb, err := strconv.ParseFloat(f[1], 64)
			if err != nil {
				t.Fatal(err)
			}
			sum += kb / 1024
		}
	}
	return sum
}

func rss(t *testing.T, pid int) float64 {
	return field(t, fmt.Sprintf("/proc/%d/status", pid), "VmRSS")
}

// private is what would be free if only this process ended.
func private(t *testing.T, pid int) float64 {
	return field(t, fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Private_Clean", "Private_Dirty")
}

// shimPid is the process that holds the task.
func (h *host) shimPid(id string) int { return taskFile[shim.Process](h, id, shim.ProcessFile).Pid }

func (h *host) started(id string) shim.Started {
	return taskFile[shim.Started](h, id, shim.StartedFile)
}

func taskFile[T any](h *host, id, name string) T {
	h.t.Helper()
	var v T
	b, err := os.ReadFile(filepath.Join(h.dir, "data", "tasks", hostapi.ContainerID(id), name))
	if err == nil {
		err = json.Unmarshal(b, &v)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return v
}
