package reliability

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

func batchJob(number int, command string) *api.Job {
	task := &api.Task{Name: "t", Driver: "joule", Config: map[string]any{"image": "app", "command": command}}
	job := api.NewBatchJob(fmt.Sprint(number), "run", "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
	job.Namespace, job.Status, job.JobModifyIndex, job.SubmitTime = new("acme"), new("dead"), new(uint64(2*number+1)), new(int64(1))
	if command == "read" {
		job.SetMeta(nomad.HasInputMeta, "1")
	}
	return job
}

// afterRuns judges a customer's runs. Each is a job of its own, and is written "COMMAND HOST STATUS".
func afterRuns(t *testing.T, runs []string) *Starts {
	var jobs []*api.Job
	var stubs []*api.JobListStub
	var allocs []*api.AllocationListStub
	for i, run := range runs {
		words, now := strings.Fields(run), time.Now()
		job := batchJob(i, words[0])
		jobs = append(jobs, job)
		stubs = append(stubs, &api.JobListStub{ID: *job.ID, Namespace: "acme", Type: "batch", JobModifyIndex: *job.JobModifyIndex, SubmitTime: 1})
		allocs = append(allocs, &api.AllocationListStub{ID: *job.ID, Namespace: "acme", JobID: *job.ID, TaskGroup: "g", NodeID: words[1],
			CreateIndex: *job.JobModifyIndex + 1, CreateTime: now.UnixNano(), ModifyTime: now.UnixNano(), DesiredStatus: "run", ClientStatus: words[2],
			TaskStates: map[string]*api.TaskState{"t": {StartedAt: now}}})
	}
	var nodes []*api.NodeListStub
	for _, host := range []string{"a", "b"} {
		nodes = append(nodes, &api.NodeListStub{ID: host, Drivers: map[string]*api.DriverInfo{"joule": {Attributes: map[string]string{nomad.HostAttribute: host}}}})
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Nomad-Index", "100")
		w.Header().Set("X-Nomad-LastContact", "0")
		answer, listed := map[string]any{"/v1/nodes": nodes, "/v1/jobs": stubs, "/v1/allocations": allocs}[r.URL.Path]
		if !listed {
			answer = []any{}
		}
		if number, err := strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/v1/job/")); err == nil {
			answer = jobs[number]
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	starts := newStarts(t, server)
	for range 2 { // the second look must count nothing again
		if err := starts.look(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return starts
}

func TestH3_WhichFailedRunsCount(t *testing.T) {
	for name, tc := range map[string]struct {
		runs    []string
		suspect bool // host a, for the program "train"
		faults  int
	}{
		"one failure":                 {runs: []string{"train a failed"}},
		"two failures on one host":    {runs: []string{"train a failed", "train a failed"}, suspect: true},
		"two programs":                {runs: []string{"train a failed", "test a failed"}},
		"it fails everywhere":         {runs: []string{"train a failed", "train a failed", "train b failed"}},
		"it succeeds elsewhere":       {runs: []string{"train a failed", "train a failed", "train b complete"}, faults: 2},
		"its input may have changed":  {runs: []string{"read a failed", "read a failed", "read b complete"}},
		"it succeeded earlier":        {runs: []string{"train b complete", "train a failed", "train a failed"}, suspect: true},
		"another program succeeds":    {runs: []string{"train a failed", "train a failed", "test b complete"}, suspect: true},
		"it succeeds there after all": {runs: []string{"train a failed", "train a failed", "train a complete", "train b complete"}},
	} {
		t.Run(name, func(t *testing.T) {
			starts, program := afterRuns(t, tc.runs), nomad.ProgramOf(batchJob(0, "train"))
			if got := starts.Suspects("acme", program, "a"); got != tc.suspect || starts.Suspects("acme", program, "b") || starts.Suspects("other", program, "a") {
				t.Errorf("host a is suspected: %v, want %v, and only for this customer", got, tc.suspect)
			}
			if got := starts.Proved(); len(got) != tc.faults || starts.FailedFor("acme", "a") != (tc.faults > 0) {
				t.Errorf("got the faults %+v, want %d", got, tc.faults)
			}
		})
	}
}
