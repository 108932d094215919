package runs

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// world is a server's records and a Nomad in memory, whose allocations the test makes.
type world struct {
	*Records
	t          *testing.T
	mu         sync.Mutex
	index      uint64
	jobs       map[string]*api.Job
	allocs     map[string][]*api.AllocationListStub // by job; an ID is the job's name and a digit
	vars       map[string]*api.Variable
	unplaced   string // the constraint that rules out all hosts
	isReadOnly bool   // the server's token can't submit jobs
	newField   string // of the job that was submitted last
}

// newerJob has a field that this program doesn't know.
type newerJob struct {
	api.Job
	NewField string
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, jobs: map[string]*api.Job{}, allocs: map[string][]*api.AllocationListStub{}, vars: map[string]*api.Variable{}}
	client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: w}}))
	w.Records = New(client, emptyLedger{}, slog.New(slog.DiscardHandler))
	return w
}

func inVirtualTime(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t)) })
}

func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := httptest.NewRecorder()
	out.Header().Set("X-Nomad-Index", "1")
	out.Header().Set("X-Nomad-LastContact", "1")
	if w.isReadOnly && r.Method == http.MethodPut && r.URL.Path == "/v1/jobs" {
		out.WriteHeader(http.StatusForbidden)
		return out.Result(), nil
	}
	if dir, job := path.Split(r.URL.Path); dir == "/v1/job/" && w.jobs[job] == nil {
		out.WriteHeader(http.StatusNotFound)
		return out.Result(), nil
	}
	err := json.NewEncoder(out).Encode(w.answer(r))
	return out.Result(), err
}

func (w *world) answer(r *http.Request) any {
	w.index++
	dir, base := path.Split(r.URL.Path)
	list := []any{}
	switch {
	case base == "jobs" && r.Method == http.MethodPut:
		var req struct{ Job newerJob }
		testkit.NoError(w.t, json.NewDecoder(r.Body).Decode(&req))
		req.Job.JobModifyIndex = new(w.index)
		w.jobs[*req.Job.ID], w.newField = &req.Job.Job, req.Job.NewField
		w.setStatus(*req.Job.ID, "pending")
		return struct{}{}
	case base == "jobs":
		for _, j := range w.jobs {
			list = append(list, j)
		}
	case base == "vars":
		for name, v := range w.vars {
			if strings.HasPrefix(name, r.FormValue("prefix")) {
				list = append(list, v)
			}
		}
	case base == "allocations":
		return w.allocs[path.Base(dir)]
	case base == "evaluations":
		metric := &api.AllocationMetric{NodesEvaluated: 1, ConstraintFiltered: map[string]int{w.unplaced: 1}}
		list = append(list, api.Evaluation{ModifyIndex: w.index, FailedTGAllocs: map[string]*api.AllocationMetric{"run": metric}})
	case dir == "/v1/job/":
		return newerJob{*w.jobs[base], w.newField}
	case dir == "/v1/allocation/":
		return api.Allocation{Job: w.jobs[base[:len(base)-1]]}
	case r.Method == http.MethodPut:
		v := &api.Variable{}
		testkit.NoError(w.t, json.NewDecoder(r.Body).Decode(v))
		v.ModifyIndex, v.ModifyTime = w.index, time.Now().UnixNano()
		w.vars[v.Path] = v
		return v
	default:
		return w.vars[strings.TrimPrefix(r.URL.Path, "/v1/var/")]
	}
	return list
}

func (w *world) setStatus(job, status string) {
	w.index++
	w.jobs[job].Status, w.jobs[job].ModifyIndex = &status, new(w.index)
}

func (w *world) submit(name, mounts string) {
	job := runJob(name, "id-"+name).SetMeta(volume.Meta, mounts)
	job.Namespace = new("acme")
	testkit.NoError(w.t, w.Enqueue(w.t.Context(), job))
	_, _, err := w.nomad.Jobs().Register(job, nil)
	testkit.NoError(w.t, err)
}

// end gives a job an allocation that has ended.
func (w *world) end(job string, events ...*api.TaskEvent) {
	w.setStatus(job, "dead")
	a := ended(0, events...)
	a.ID, a.CreateIndex = fmt.Sprint(job, len(w.allocs[job])), w.index
	w.allocs[job] = append(w.allocs[job], a)
}

func (w *world) run(name string) *joulev1.Run {
	return testkit.Must(w.List(w.t.Context(), "acme", &joulev1.ListRunsRequest{Name: name, PageSize: 1})).Runs[0]
}

// wantPlaceable checks which jobs Nomad may place after the server's next look.
func (w *world) wantPlaceable(when, want string) {
	w.t.Helper()
	testkit.NoError(w.t, w.advance(w.t.Context(), "acme"))
	var got []string
	for _, name := range slices.Sorted(maps.Keys(w.jobs)) {
		if job := w.jobs[name]; *job.Status != "dead" && len(job.Constraints) == 0 {
			got = append(got, name)
		}
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("%s: Nomad may place %q, want %s", when, got, want)
	}
}

func (w *world) wantQueued(name, volumes, ahead string) {
	w.t.Helper()
	got := w.run(name).Detail
	if !strings.HasPrefix(got, runjudge.QueueReason(volumes)) || !strings.HasSuffix(got, "`joule stop "+ahead+"`") {
		w.t.Errorf("%s says %q, want it to wait for %s", name, got, ahead)
	}
}

var interrupted = &api.TaskEvent{Type: api.TaskTerminated, Message: "the host restarted (code: interrupted)"}

func TestR4_WritersOfAVolumeTakeTurns(t *testing.T) {
	inVirtualTime(t, func(_ *testing.T, w *world) {
		w.submit("first", "x:/x")
		w.submit("xy", "x:/x,y:/y")
		w.submit("yx", "y:/y,x:/x")
		w.submit("y", "y:/y")
		w.submit("other", "z:/z,x:/x:ro")
		w.wantPlaceable("at first", "first other")
		w.wantQueued("y", "y", "xy")
		w.wantQueued("yx", "y, x", "first")
		w.end("other", exited(0))
		w.end("first", interrupted)
		w.wantPlaceable("during a move", "first")
		w.end("first", &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: "a broken host"})
		w.wantPlaceable("after a failed start", "")
		w.submit("first", "x:/x")
		w.wantPlaceable("on the next host", "first")
		w.end("first", exited(3))
		w.wantPlaceable("after the first", "xy")
		w.wantQueued("yx", "y, x", "xy")
		w.jobs["yx"].Stop = new(true)
		w.setStatus("yx", "dead")
		w.end("xy", exited(0))
		w.wantPlaceable("after a queued run was stopped", "y")
		w.submit("xy", "x:/x,y:/y")
		w.wantPlaceable("when an ended run is repeated", "y")
	})
}

func TestR4_ASoleWriterIsNotToldOfAQueue(t *testing.T) {
	w := newWorld(t)
	w.unplaced = runjudge.QueuedTarget + " = x" // Nomad keeps the reason of the first evaluation
	w.submit("j", "x:/x")
	for _, when := range []string{"before its turn", "in its turn"} {
		if got := w.run("j").Detail; got != "" {
			t.Errorf("%s: got %q", when, got)
		}
		w.wantPlaceable(when, "j")
	}
}

func TestR4_AWaitingRunSaysWhatHelps(t *testing.T) {
	capped := (&nomad.Shortlist{Capped: true}).Constraint()
	for constraint, want := range map[string]string{
		capped.RTarget:                    "repeat it with a higher --max-hourly",
		runjudge.QueuedTarget + " = work": "the runs that write volume work, at no cost",
		"missing devices":                 "without such a GPU",
	} {
		w := newWorld(t)
		w.unplaced = constraint
		w.submit("j", "")
		if got := w.run("j").Detail; !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q at its end", got, want)
		}
	}
}

func TestR5_NotificationsFollowTheRecords(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"done", "moving", "attached"} {
		w.submit(name, "")
	}
	w.end("done", exited(0))
	w.end("done", &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: "its work has ended"})
	w.end("moving", interrupted)
	delete(w.jobs["attached"].Meta, nomad.DetachedMeta)
	w.end("attached", exited(3))
	got := testkit.Must(w.Ended(t.Context(), "acme"))
	if len(got) != 1 || got[0].Alloc != "done0" || got[0].Failure != "" || !got[0].Began {
		t.Errorf("got %+v, want one success", got)
	}
}

func TestR5_ARunWithoutItsJobIsReported(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		for _, name := range []string{"attached", "purged", "replaced", "unfinished"} {
			w.submit(name, "")
		}
		delete(w.jobs["attached"].Meta, nomad.DetachedMeta)
		w.end("attached", exited(0))
		w.end("purged", exited(3))
		w.end("replaced", exited(0))
		w.run("replaced")
		w.jobs = map[string]*api.Job{"replaced": w.jobs["replaced"].SetMeta(nomad.RunMeta, "next")}
		w.setStatus("replaced", "pending")
		w.Records = New(w.nomad, w.ledger, w.log) // another server leads now

		succeeded := map[string]bool{}
		for _, run := range testkit.Must(w.Ended(t.Context(), "acme")) {
			succeeded[run.ID] = run.Failure == ""
		}
		if want := map[string]bool{"id-purged": false, "id-replaced": true, "id-unfinished": false}; !maps.Equal(succeeded, want) {
			t.Errorf("got %v, want %v", succeeded, want)
		}
		requests := w.index
		testkit.Must(w.Ended(t.Context(), "acme"))
		if w.index != requests+1 {
			t.Errorf("without a change, it makes %d requests, want only the list of jobs", w.index-requests)
		}
		delete(w.jobs, "replaced")
		if got := testkit.Must(w.Ended(t.Context(), "acme")); len(got) != 4 {
			t.Errorf("after one more purge: got %v", got)
		}
		<-time.After(newsFor + time.Second)
		if got := testkit.Must(w.Ended(t.Context(), "acme")); len(got) > 0 {
			t.Errorf("%v are still reported", got)
		}
	})
}

func TestAHostsReportsAreBounded(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		opened := time.Now()
		w.submit("j", "")
		w.end("j", interrupted)
		w.end("j", exited(123))
		report := func(alloc string, files *joulev1.RunFiles) error {
			return w.Report(t.Context(), Report{Job: nomad.JobID{Namespace: "acme", ID: "j"}, Alloc: alloc, Opened: opened, Files: files})
		}
		<-time.After(time.Minute)
		want := &joulev1.RunFiles{SavedUnixMs: time.Now().UnixMilli(), BucketWaitMs: 60_007, WritesLost: true, Detail: strings.Repeat("x", detailBytesMax)}
		testkit.NoError(t,
			report("j0", &joulev1.RunFiles{SavedUnixMs: 1, BucketWaitMs: 7}),
			report("j1", &joulev1.RunFiles{SavedUnixMs: math.MaxInt64, BucketWaitMs: math.MaxInt64}),
			report("j1", &joulev1.RunFiles{SavedUnixMs: -1, BucketWaitMs: -1, Detail: strings.Repeat("x", 1<<20)}))
		if run := w.run("j"); !proto.Equal(run.Files, want) || run.Attempts[0].Files.SavedUnixMs != opened.UnixMilli() {
			t.Errorf("got %.2000v, want the files %v", run, want)
		}

		var flood sync.WaitGroup
		var stored atomic.Int32
		for range 100 {
			flood.Go(func() {
				if report("j1", &joulev1.RunFiles{}) == nil {
					stored.Add(1)
				}
			})
		}
		flood.Wait()
		if stored.Load() > reportBurst {
			t.Errorf("%d reports were stored at once", stored.Load())
		}
		testkit.NoError(t, report("j1", &joulev1.RunFiles{Complete: true}), report("j1", &joulev1.RunFiles{WritesLost: true, Detail: "late"}))
		if files := w.run("j").Files; !files.Complete || files.WritesLost || files.Detail != "" {
			t.Errorf("after the last report: got %v", files)
		}
	})
}

func TestR3_ARecordAdmitsADroppedCheckpoint(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.submit("j", "")
		w.end("j", exited(139))
		for _, files := range []*joulev1.RunFiles{{}, {Complete: true, WritesLost: true}, {Detail: "late"}} {
			testkit.NoError(t, w.Report(t.Context(), Report{Job: nomad.JobID{Namespace: "acme", ID: "j"}, Alloc: "j0", Opened: time.Now(), Files: files}))
		}
		got := runjudge.DescribeFiles(w.run("j").Files, func(int64) string { return "noon" })
		if !strings.HasPrefix(got, "saved without a last checkpoint") || !strings.HasSuffix(got, "writes are lost") {
			t.Errorf("got %q", got)
		}
	})
}

func TestR4_ARunThatNomadWontTakeAgainEnds(t *testing.T) {
	w := newWorld(t)
	w.submit("j", "")
	w.isReadOnly = true
	w.end("j", interrupted)
	if run := w.run("j"); run.State != joulev1.RunFailed || len(run.Attempts) != 1 {
		t.Errorf("got %v", run)
	}
}

func TestR4_AHungHostDoesNotBlockTheQueue(t *testing.T) {
	w := newWorld(t)
	w.submit("first", "x:/x")
	w.submit("second", "x:/x")
	w.wantPlaceable("at first", "first")
	w.end("first", exited(0))
	w.jobs["first"].Stop, w.allocs["first"][0].ClientStatus = new(true), api.AllocClientStatusRunning
	w.wantPlaceable("once the stopped run has no lease", "second")
}

func TestR4_AnOldJobWithoutARecordStaysDead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.submit("recorded", "")
		w.wantPlaceable("at first", "recorded")
		w.submit("old", "")
		w.end("old", interrupted)
		w.end("recorded", interrupted)
		<-time.After(3 * time.Hour)
		w.submit("recent", "")
		w.end("recent", interrupted)
		w.wantPlaceable("hours later", "recent recorded")
		w.setStatus("old", "dead")
		w.wantPlaceable("once it has a record", "recent recorded")
		w.jobs["old"].Stop = new(true)
		w.setStatus("old", "dead")
		if run := w.run("old"); run.Cause != joulev1.RunCauseHostLost {
			t.Errorf("a stop after its end makes it %v", run)
		}
	})
}

func TestR4_AStopBetweenAttemptsIsRecordedAsAStop(t *testing.T) {
	for name, stop := range map[string]func(*api.Job){
		"joule stop":            func(job *api.Job) { job.Stop = new(true) },
		"a count of 0 in Nomad": func(job *api.Job) { job.TaskGroups[0].Count = new(0) },
	} {
		w := newWorld(t)
		w.submit("j", "")
		w.end("j", interrupted)
		stop(w.jobs["j"])
		for range 2 {
			w.setStatus("j", "dead")
			w.wantPlaceable(name, "")
			if run := w.run("j"); run.State != joulev1.RunStopped || run.Cause != joulev1.RunCauseStopped || run.Attempts[0].Cause != joulev1.RunCauseHostLost {
				t.Errorf("%s: got %v", name, run)
			}
		}
	}
}

func TestASubmissionKeepsANewerNomadsFields(t *testing.T) {
	w := newWorld(t)
	w.submit("j", "x:/x")
	w.newField = "set"
	w.wantPlaceable("in its turn", "j")
	w.end("j", interrupted)
	w.wantPlaceable("after a restart of its host", "j")
	if w.newField == "" {
		t.Error("the field is lost")
	}
}

func TestV2_OnlyAnExpiredRecordReleasesItsVolume(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.submit("j", "run.recorded:/checkpoint:results")
		w.end("j", exited(0))
		w.run("j")
		old := time.Now().Add(-keepFor)
		saved := map[string]time.Time{"run.recorded": old, "run.old": old, "run.recent": old.Add(time.Hour)}
		wants := func(when, want string) {
			t.Helper()
			if got := strings.Join(testkit.Must(w.Unrecorded(t.Context(), "acme", saved)), " "); got != want {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
		}
		wants("with few records", "run.old")
		for i := len(w.vars); i < keptMax; i++ {
			name := fmt.Sprint(recordsPath, i)
			w.vars[name] = &api.Variable{Namespace: "acme", Path: name}
		}
		wants("at the limit of records", "run.old run.recent")
	})
}
