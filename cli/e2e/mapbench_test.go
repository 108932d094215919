package e2e

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/model/hubtest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var (
	benchMapInputs     = flag.Int("map-inputs", 300, "how many inputs TestBenchMap sends while hosts are killed")
	benchMapTakes      = flag.Duration("map-takes", time.Second, "how long each input takes, so that a small map outlasts the kills")
	benchMapKills      = flag.Int("map-kills", 1, "how many hosts it kills meanwhile, up to 2")
	benchMapDispatches = flag.Int("map-dispatches", 4, "how many inputs it gives to a parameterized job, for comparison")
	benchModelMiB      = flag.Int64("model-mib", 32, "the size of TestBenchModel's model")
	benchModelStarts   = flag.Int("model-starts", 1, "how many starts it times with the model, and how many without")
)

// TestBenchMap is `make bench-map`. A map's rate counts its whole time, from the start of its pool to the removal.
func TestBenchMap(t *testing.T) {
	besideOthers(t)
	u := newModelUser(t, append(devcluster.TwoHosts(),
		devcluster.HostSpec{Name: "crowd-2", Supplier: "attic", Class: "crowd"}, devcluster.HostSpec{Name: "crowd-3", Supplier: "garage", Class: "crowd"}))
	n := *benchMapInputs
	dispatched := u.dispatchRate(*benchMapDispatches)
	small, large := u.measureMap("small", n, *benchMapKills), u.measureMap("large", 10*n, 0)
	figures := map[string]any{
		"inputs": n, "hosts_killed": *benchMapKills, "lost": small.lost + large.lost, "duplicated": small.duplicated + large.duplicated,
		"inputs_per_second": small.rate, "dispatches_per_second": dispatched, "ratio_dispatch": small.rate / dispatched,
		"inputs_per_second_tenfold": large.rate, "client_mib": small.mib, "client_mib_tenfold": large.mib, "ratio_memory": large.mib / small.mib,
	}
	writeFigures(t, figures)
	if figures["lost"] != 0 || figures["duplicated"] != 0 {
		t.Error("results are lost or duplicated")
	}
}

type mapFigures struct {
	lost, duplicated int
	rate, mib        float64
}

var peakMemory = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// measureMap maps n inputs. It cuts the power of hosts that serve, after each further quarter of the results.
func (u *modelUser) measureMap(name string, n, kills int) (f mapFigures) {
	const recordBytes = 54
	input, output := u.numbered(name, n)
	began := time.Now()
	flags := []string{"--max", "4", "--concurrency", "16"}
	if kills > 0 && *benchMapTakes > 0 {
		flags = append(flags, "--env", "TAKES="+benchMapTakes.String())
	}
	cmd, said := u.startMap(u.embed(input, output, flags...), output, 1)
	peak := make(chan float64)
	go func() { // the exit status would include this process's memory from before the exec
		mib := 0.0
		for ; ; time.Sleep(100 * time.Millisecond) {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
			m := peakMemory.FindSubmatch(status)
			if m == nil {
				peak <- mib
				return
			}
			kib, _ := strconv.ParseFloat(string(m[1]), 64)
			mib = kib / 1024
		}
	}()
	job := u.mapJob(output)
	for i := 1; i <= kills; i++ {
		u.awaitSize(output, int64(i*n/4*recordBytes), said)
		succeed(u.T, u.servingHost(job).PowerOff())
	}
	err := cmd.Wait()
	f.rate, f.mib = float64(n)/time.Since(began).Seconds(), <-peak
	u.Log(said)
	succeed(u.T, err)
	f.lost, f.duplicated = u.checkNumbered(output, n)
	return f
}

// dispatchRate returns how many inputs a second a parameterized job processes, with the same image on the same hosts.
// It leaves out a first round, which pulls the image.
func (u *modelUser) dispatchRate(n int) (rate float64) {
	task := api.NewTask("main", "joule").Require(&api.Resources{CPU: new(250), MemoryMB: new(64)})
	task.Config = map[string]any{"image": u.llm, "args": []string{"once"}, "network_mode": "none"}
	task.DispatchPayload = &api.DispatchPayloadConfig{File: "input"}
	job := api.NewBatchJob("embed", "embed", "global", 50).AddTaskGroup(api.NewTaskGroup("main", 1).AddTask(task))
	job.Namespace, job.ParameterizedJob = new("acme"), &api.ParameterizedJobConfig{Payload: "required"}
	jobs, write := u.f.cluster.NomadAPI.Jobs(), &api.WriteOptions{Namespace: "acme"}
	_, _, err := jobs.Register(job, write)
	succeed(u.T, err)
	total := 0
	for _, round := range []int{min(8, n), n} {
		began := time.Now()
		total += round
		for i := range round {
			_, _, err := jobs.Dispatch("embed", nil, fmt.Appendf(nil, `{"n":%d}`, i), "", write)
			succeed(u.T, err)
		}
		eventually(u.T, 10*time.Minute, "dispatched jobs", func() error {
			summary, _, err := jobs.Summary("embed", inAcme)
			if err == nil && summary.Children.Dead < int64(total) {
				err = fmt.Errorf("%+v", summary.Children)
			}
			return err
		})
		rate = float64(round) / time.Since(began).Seconds()
	}
	return rate
}

// TestBenchModel is `make bench-model`: the disk that a model's download takes, and the start of later tasks.
func TestBenchModel(t *testing.T) {
	besideOthers(t)
	u := newModelUser(t, devcluster.TwoHosts()[:1])
	size := *benchModelMiB << 20
	source := "hf://acme/large@" + u.hub.Push("acme/large", hubtest.Repo{Files: map[string]hubtest.Content{"w.gguf": hubtest.Weights{Bytes: size}}})
	u.startTime()
	cache := filepath.Join(u.f.cluster.Hosts[0].DataDir(), "images")
	before, peak := diskBytes(cache), int64(0)
	first := u.command("run", "--model", source, u.llm, "once")
	succeed(t, first.Start())
	ended := make(chan error, 1)
	go func() { ended <- first.Wait() }()
	for len(ended) == 0 {
		peak = max(peak, diskBytes(cache)-before)
		time.Sleep(20 * time.Millisecond)
	}
	succeed(t, <-ended)
	sent := u.hub.Sent.Load()
	var with, without []float64
	for range *benchModelStarts {
		with, without = append(with, u.startTime("--model", source)), append(without, u.startTime())
	}
	slices.Sort(with)
	slices.Sort(without)
	fetchedLater := u.hub.Sent.Load() - sent
	if fetchedLater != 0 {
		t.Errorf("later tasks fetched %d bytes, want none", fetchedLater)
	}
	writeFigures(t, map[string]any{"model_mib": *benchModelMiB, "ratio_peak_disk": float64(peak) / float64(size),
		"bytes_fetched_later": fetchedLater, "start_ms_with_model": with[len(with)/2], "start_ms_without": without[len(without)/2]})
}

// startTime runs a task, and returns the ms from its arrival at the host to its start.
func (u *modelUser) startTime(flags ...string) float64 {
	name := fmt.Sprint("start", u.f.jobs.Add(1))
	u.does("", slices.Concat([]string{"run", "--name", name}, flags, []string{u.llm, "once"})...)
	allocs, _, err := u.f.cluster.NomadAPI.Jobs().Allocations(name, false, inAcme)
	succeed(u.T, err)
	at := map[string]int64{}
	for _, e := range allocs[0].TaskStates["main"].Events {
		at[e.Type] = e.Time
	}
	return float64(at[api.TaskStarted]-at[api.TaskReceived]) / 1e6
}

// diskBytes sums the blocks of the files below dir, counting hard links once.
func diskBytes(dir string) (bytes int64) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // files come and go
		var st syscall.Stat_t
		if syscall.Lstat(path, &st) == nil && !seen[st.Ino] {
			seen[st.Ino] = true
			bytes += st.Blocks * 512
		}
		return nil
	})
	return bytes
}

// servingHost returns a host that runs and has one of a job's slots.
func (u *modelUser) servingHost(job string) (h *devcluster.Host) {
	eventually(u.T, time.Minute, "a worker", func() error {
		r, err := u.f.cluster.API.GetPool(u.Context(), &joulev1.GetPoolRequest{Job: job})
		for _, m := range r.GetMembers() {
			h = u.host(m.Host)
			if m.State == "active" && h.Agent.Running() {
				return nil
			}
		}
		return fmt.Errorf("members are %v: %v", r.GetMembers(), err)
	})
	return h
}
