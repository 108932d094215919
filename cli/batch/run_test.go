package batch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// fakeNomad plays one job, for what a real Nomad does only by a race or a fault.
type fakeNomad struct {
	allocs   [][]api.AllocationListStub // one list for each look; the last one stays
	logs     map[string]string
	brokenAt string // the first read of this log breaks off
	denied   string // part of the paths that the token may not use

	resubmitted api.AllocationListStub // appears if the job is submitted again

	unplaced *api.AllocationMetric // what a plan finds; nil: room

	mu  sync.Mutex
	job *api.Job
}

func (n *fakeNomad) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, header := range []string{"X-Nomad-Index", "X-Nomad-LastContact"} {
		w.Header().Set(header, "1")
	}
	var answer any = struct{}{}
	switch p, file := r.URL.Path, path.Base(r.FormValue("path")); {
	case n.denied != "" && strings.Contains(p, n.denied):
		w.WriteHeader(http.StatusForbidden)
	case p == "/v1/jobs":
		var req api.JobRegisterRequest
		_ = json.NewDecoder(r.Body).Decode(&req)
		if n.job != nil && n.resubmitted.ID != "" {
			n.allocs[0] = append(n.allocs[0], n.resubmitted)
		}
		n.job = req.Job
		n.job.Canonicalize()
		n.job.Stop, n.job.Status = new(false), new("dead")
	case n.job == nil:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodDelete:
		n.job.Stop = new(true)
	case p == "/v1/job/j/plan" && n.unplaced != nil:
		answer = api.JobPlanResponse{FailedTGAllocs: map[string]*api.AllocationMetric{"run": n.unplaced}}
	case p == "/v1/job/j":
		answer = n.job
	case strings.HasSuffix(p, "/allocations"):
		answer, n.allocs = n.allocs[0], n.allocs[min(1, len(n.allocs)-1):]
	case strings.HasPrefix(p, "/v1/allocation/"):
		answer = api.Allocation{Job: n.job}
	case strings.Contains(p, "/fs/ls/"):
		files := []api.AllocFileInfo{{Name: "main.stderr.0"}}
		for name, text := range n.logs {
			files = append(files, api.AllocFileInfo{Name: name, Size: int64(len(text))})
		}
		answer = files
	case file == n.brokenAt:
		n.brokenAt, answer = "", "connection to the node lost"
	default:
		_, _ = io.WriteString(w, n.logs[file])
		return
	}
	_ = json.NewEncoder(w).Encode(answer)
}

// deadAlloc is an allocation whose task began if its last event is a termination.
func deadAlloc(index uint64, desired string, events ...*api.TaskEvent) api.AllocationListStub {
	state := &api.TaskState{State: "dead", Events: events}
	if events[len(events)-1].Type == api.TaskTerminated {
		state.StartedAt = time.Now()
	}
	return api.AllocationListStub{ID: strings.Repeat("a", int(index)), CreateIndex: index, DesiredStatus: desired, TaskStates: map[string]*api.TaskState{taskName: state}}
}

func TestRunNeverHidesAFault(t *testing.T) {
	type looks = [][]api.AllocationListStub
	exited, killing := &api.TaskEvent{Type: api.TaskTerminated}, &api.TaskEvent{Type: api.TaskKilling}
	owes := &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: `rpc error: desc = customer "x" owes 5.00 USD for a payment that was taken back`}
	restarted := &api.TaskEvent{Type: api.TaskTerminated, Message: "the host restarted (code: interrupted)"}
	done, cutOff := looks{{deadAlloc(1, "run", exited)}}, deadAlloc(1, "stop", killing, exited)
	whole := map[string]string{"main.stdout.0": "a", "main.stdout.1": "b"}
	refused := func(why string) looks {
		return looks{{deadAlloc(1, "run", &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: why})}}
	}
	busy, noHost := &api.AllocationMetric{NodesExhausted: 1}, &api.AllocationMetric{}
	deadCard, quiet := &api.TaskEvent{Type: api.TaskTerminated, Message: "GPU 0 is gone (code: gpu_lost)"}, map[string]string{"main.stdout.0": ""}
	var wg sync.WaitGroup
	defer wg.Wait()
	for name, c := range map[string]struct {
		nomad     *fakeNomad
		exit      int
		out, said string
	}{
		"broken read":        {&fakeNomad{allocs: done, logs: whole, brokenAt: "main.stdout.1"}, 0, "ab", ""},
		"first log deleted":  {&fakeNomad{allocs: done, logs: map[string]string{"main.stdout.1": "b"}}, 123, "b", "part of stdout is missing"},
		"middle log deleted": {&fakeNomad{allocs: done, logs: map[string]string{"main.stdout.0": "a", "main.stdout.10": "c"}}, 123, "ac", "--log-buffer"},
		"logs forbidden":     {&fakeNomad{allocs: done, denied: "/fs/"}, 123, "", "read-fs"},
		"token revoked":      {&fakeNomad{denied: "/allocations"}, 125, "", "can't be followed"},
		"debt":               {&fakeNomad{allocs: looks{{deadAlloc(1, "run", owes)}, {deadAlloc(2, "run", exited)}}, logs: whole}, 0, "ab", `waits: customer "x" owes`},
		"never replaced":     {&fakeNomad{allocs: looks{{deadAlloc(1, "stop", killing)}}, resubmitted: deadAlloc(2, "run", exited), logs: whole}, 0, "ab", "waits: it was stopped"},
		"host restarted":     {&fakeNomad{allocs: looks{{deadAlloc(1, "run", restarted)}}, resubmitted: deadAlloc(2, "run", exited), logs: map[string]string{"main.stdout.0": ""}}, 0, "", "restarting on"},
		"a dead card":        {&fakeNomad{allocs: looks{{deadAlloc(1, "run", deadCard)}}, resubmitted: deadAlloc(2, "run", exited), logs: quiet}, 0, "", "its GPU has failed, restarting on"},
		"two dead cards":     {&fakeNomad{allocs: looks{{deadAlloc(1, "run", deadCard)}}, resubmitted: deadAlloc(2, "run", deadCard), logs: quiet}, 125, "", "j has failed: a second GPU"},
		"a withheld card":    {&fakeNomad{allocs: refused("in use (code: gpu_withheld)"), resubmitted: deadAlloc(2, "run", exited), logs: whole}, 0, "ab", "waits: in use"},
		"a broken host":      {&fakeNomad{allocs: refused("full (code: host_failed)"), unplaced: busy, resubmitted: deadAlloc(2, "run", exited), logs: whole}, 0, "ab", "trying another host"},
		"a broken sole host": {&fakeNomad{allocs: refused("full (code: host_failed)"), unplaced: noHost, resubmitted: deadAlloc(2, "run", exited), logs: whole}, 0, "ab", "waits: full"},
		"a bad image":        {&fakeNomad{allocs: refused("no image (code: bad_job)"), unplaced: busy, resubmitted: deadAlloc(2, "run", exited)}, 1, "", "can't start: no image"},
		"began twice":        {&fakeNomad{allocs: looks{{cutOff}, {cutOff, deadAlloc(2, "run", exited)}}, logs: whole}, 123, "abab", "more than once"},
		"drained when done":  {&fakeNomad{allocs: looks{{deadAlloc(1, "stop", exited), deadAlloc(2, "run", killing)}}, logs: whole}, 0, "ab", ""},
	} {
		srv := httptest.NewServer(c.nomad)
		t.Cleanup(srv.Close)
		client, err := api.NewClient(&api.Config{Address: srv.URL})
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			var out, said bytes.Buffer
			exit, err := (&Runner{nomad: client, out: &out, err: &said}).Run(t.Context(), &Spec{Name: "j"})
			if failed, ok := errors.AsType[*Error](err); ok {
				exit = failed.Exit
				said.WriteString(err.Error())
			}
			if exit != c.exit || out.String() != c.out || !strings.Contains(said.String(), c.said) || err != nil && !*c.nomad.job.Stop {
				t.Errorf("%s: got %d, %q, %q, %v; want %d, %q, %q, and a failed run's job stopped", name, exit, &out, &said, err, c.exit, c.out, c.said)
			}
		})
	}
}

func TestATimeLimitIsAnErrorButTheCommandsOwn124IsNot(t *testing.T) {
	for limit, wantsError := range map[time.Duration]bool{time.Millisecond: true, time.Hour: false, 0: false} {
		ended := deadAlloc(1, "run", &api.TaskEvent{Type: api.TaskTerminated, ExitCode: 124})
		srv := httptest.NewServer(&fakeNomad{allocs: [][]api.AllocationListStub{{ended}}, logs: map[string]string{"main.stdout.0": ""}})
		t.Cleanup(srv.Close)
		runner, err := NewAt(&api.Config{Address: srv.URL}, nil, io.Discard, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		exit, err := runner.Run(t.Context(), &Spec{Name: "j", TimeLimit: limit})
		failed, isError := errors.AsType[*Error](err)
		if isError {
			exit = failed.Exit
		}
		if exit != 124 || isError != wantsError {
			t.Errorf("with a limit of %v: got %d and %v, want 124, and as an error: %t", limit, exit, err, wantsError)
		}
	}
}

func TestSpoolTakesOutputThatNobodyReadsYet(t *testing.T) {
	r, w := io.Pipe()
	s := newSpool(t.Context(), w, func(err error) { t.Error(err) })
	var want []byte
	for i := range 4 * spoolInMemory {
		data := bytes.Repeat([]byte{byte(i)}, smallChunk+i%2)
		want = append(want, data...)
		s.add(data)
	}
	got := make([]byte, len(want))
	if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got other bytes, %v", err)
	}
	s.close()
}

func TestOnlyHostsThatCanGetARunWithBuckets(t *testing.T) {
	job := (&Spec{In: "src", Out: "s3://lab/run7", Checkpoint: "s3://lab/ckpt", BucketSecret: "LAB", Network: "bridge", NetworkOptional: true}).Job()
	text, _ := json.Marshal(job)
	for _, want := range []string{
		`{"LTarget":"${attr.driver.joule.buckets}","RTarget":"1"`, `"LTarget":"${attr.plugins.cni.version.bridge}"`, `"Mode":"bridge"`,
		`"joule_bucket_out":"s3://lab/run7"`, `"joule_bucket_secret":"LAB"`, `{\"await_start\":true,\"bucket_out\":true,`,
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the job lacks %s:\n%s", want, text)
		}
	}
	if job.Meta["joule_bucket_in"] != "" || job.TaskGroups[0].Tasks[0].Config["secrets"] != nil {
		t.Errorf("the job names a local directory as a bucket, or gives the key to the task:\n%s", text)
	}
}

func TestTheClientSendsItsInputOnlyIfTheHostAsks(t *testing.T) {
	for file, isSent := range map[string]bool{batchinit.InputLoadedFile: false, batchinit.InputWantedFile: true} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		nomad, commands := &fakeNomad{job: &api.Job{}, logs: map[string]string{file: ""}}, make(chan string, 1)
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/exec") {
				commands <- r.FormValue("command")
				cancel()
			}
			nomad.ServeHTTP(w, r)
		}))
		defer srv.Close()
		client := testkit.Must(api.NewClient(&api.Config{Address: srv.URL}))
		spec := &Spec{In: t.TempDir(), Namespace: "acme", Mounts: volume.Mounts{{Name: "src", Snapshot: 1, Path: "/in", Mode: volume.Input}}}
		(&Runner{nomad: client}).settleInput(ctx, spec)
		if job := string(testkit.Must(json.Marshal(spec.Job()))); !strings.Contains(job, "client_has_input") || !strings.Contains(job, "input_fallback") {
			t.Errorf("the job has no fallback:\n%s", job)
		}
		err := (&attempt{alloc: "a", follower: &follower{submission: &submission{nomad: client, spec: spec}}}).start(ctx)
		close(commands)
		if got := <-commands; strings.Contains(got, `"put","/in"`) != isSent || !isSent && err != nil {
			t.Errorf("%s: got the request %q, %v", file, got, err)
		}
	}
}

func TestR4_OnlyARunThatNeedsItsClientWaitsForIt(t *testing.T) {
	for spec, waits := range map[*Spec]bool{
		{Out: "o", RegionHasBucket: true}:                  false,
		{Out: "o"}:                                         true,
		{Out: "o", RegionHasBucket: true, In: "i"}:         true,
		{Out: "o", RegionHasBucket: true, Checkpoint: "c"}: true,
		{Out: "o", RegionHasBucket: true, Stdin: true}:     true,
	} {
		spec.RescueVolume = "run.1:/out:results"
		config := spec.Job().TaskGroups[0].Tasks[0].Env[batchinit.ConfigVariable]
		if strings.Contains(config, "starts_alone") == waits || !strings.Contains(config, "await_start") {
			t.Errorf("got %s, want it to wait: %t", config, waits)
		}
	}
}

func TestOnlyARunThatNeedsTheBucketAvoidsHostsThatRefuseIt(t *testing.T) {
	input := volume.Mount{Name: "src", Snapshot: 1, Path: "/in", Mode: volume.Input}
	data := volume.Mount{Name: "data", Path: "/data", Mode: volume.ReadOnly}
	for name, c := range map[string]struct {
		spec   Spec
		avoids bool
	}{
		"no files":                   {Spec{}, false},
		"a cache":                    {Spec{Mounts: volume.Mounts{{Name: "models", Path: "/cache", Mode: volume.Cache}}}, false},
		"input that the client has":  {Spec{In: t.TempDir(), Mounts: volume.Mounts{input}}, false},
		"input of a detached run":    {Spec{Detached: true, Mounts: volume.Mounts{input}}, true},
		"a volume beside such input": {Spec{In: t.TempDir(), Mounts: volume.Mounts{input, data}}, true},
		"results of a detached run":  {Spec{Detached: true, Mounts: volume.Mounts{{Name: "run.1", Path: "/out", Mode: volume.Results}}}, true},
	} {
		job := string(testkit.Must(json.Marshal(c.spec.Job())))
		if strings.Contains(job, "refuses_bucket") != c.avoids {
			t.Errorf("%s: got the job\n%s", name, job)
		}
	}
}

func TestARetryNeedsTheBucketForItsInput(t *testing.T) {
	input := volume.Mounts{{Name: "src", Snapshot: 1, Path: "/in", Mode: volume.Input}}
	for want, spec := range []Spec{{}, {In: t.TempDir(), Mounts: input}} {
		job := spec.Job()
		Repeat(job, 1)
		Repeat(job, 2)
		if got := strings.Count(string(testkit.Must(json.Marshal(job))), "refuses_bucket"); got != want {
			t.Errorf("with the mounts %q: got %d constraints on the bucket, want %d", spec.Mounts, got, want)
		}
	}
}

func TestOnlyARunWithStopIdleNeedsAHostThatKnowsIt(t *testing.T) {
	for _, limit := range []time.Duration{0, time.Minute} {
		task := (&Spec{StopIdle: limit, TimeLimit: time.Hour}).Job().TaskGroups[0].Tasks[0]
		if got := constrains(task, "stop_idle"); got != (limit > 0) {
			t.Errorf("--stop-idle %v: constrained: %v", limit, got)
		}
	}
}
