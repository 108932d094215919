package reliability

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/nomad"
)

// afterCardEvents mirrors a job whose tasks have had cards on the hosts h0, h1 and so on, each with one event.
func afterCardEvents(t *testing.T, job *api.Job, events ...*api.TaskEvent) *Starts {
	var allocs []*api.AllocationListStub
	var nodes []*api.NodeListStub
	card := &api.AllocatedResources{Tasks: map[string]*api.AllocatedTaskResources{"t": {Devices: []*api.AllocatedDeviceResource{{}}}}}
	for i, e := range events {
		host, state := fmt.Sprint("h", i), &api.TaskState{Events: []*api.TaskEvent{e}}
		if e.Type != api.TaskDriverFailure {
			state.StartedAt = time.Now()
		}
		allocs = append(allocs, &api.AllocationListStub{ID: host, Namespace: "acme", JobID: *job.ID, TaskGroup: "g", NodeID: host, CreateIndex: uint64(1 + i),
			ModifyTime: time.Now().UnixNano(), ClientStatus: "failed", AllocatedResources: card, TaskStates: map[string]*api.TaskState{"t": state}})
		nodes = append(nodes, &api.NodeListStub{ID: host, Drivers: map[string]*api.DriverInfo{"joule": {Attributes: map[string]string{nomad.HostAttribute: host}}}})
	}
	answers := map[string]any{
		"/v1/nodes": nodes, "/v1/allocations": allocs, "/v1/job/0": job, "/v1/job/0/allocations": allocs,
		"/v1/jobs":          []*api.JobListStub{{ID: *job.ID, Namespace: "acme", Type: *job.Type, JobModifyIndex: *job.JobModifyIndex, SubmitTime: 1}},
		"/v1/allocation/h1": &api.Allocation{TaskGroup: "g", Job: job},
	}
	starts := newStarts(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Nomad-Index", "100")
		w.Header().Set("X-Nomad-LastContact", "0")
		answer, listed := answers[r.URL.Path]
		if !listed {
			answer = []any{}
		}
		_ = json.NewEncoder(w).Encode(answer)
	})))
	testkit.NoError(t, starts.look(t.Context()))
	return starts
}

func TestAJobThatCrashesCardsIsStoppedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		job  *api.Job
		ago  time.Duration
		want []string
	}{
		"a batch job":           {batchJob(0, "x"), 0, []string{"0: GPUs crashed under its tasks twice within an hour, on h0 and h1"}},
		"a run":                 {batchJob(0, "x").SetMeta(nomad.RunMeta, "id"), 0, nil},
		"under the last leader": {batchJob(0, "x"), crashNews, nil},
	} {
		crash := &api.TaskEvent{Type: api.TaskTerminated, Message: "Xid 79 (code: gpu_crashed)", Time: time.Now().Add(-c.ago).UnixNano()}
		var got []string
		cards := &Cards{State: afterCardEvents(t, c.job, crash, crash).State, Stop: func(_ context.Context, job nomad.JobID, why string) error {
			got = append(got, job.ID+": "+why)
			return nil
		}}
		testkit.NoError(t, cards.round(t.Context()), cards.round(t.Context()))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestH3_AWithheldCardIsNoFault(t *testing.T) {
	refusal := &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: "in use (code: gpu_withheld)"}
	starts := afterCardEvents(t, batchJob(0, "x"), refusal, &api.TaskEvent{Type: api.TaskStarted})
	if len(starts.Proved())+len(starts.Doubts()) > 0 || starts.FailedFor("acme", "h0") {
		t.Errorf("got the faults %v and the doubts %v", starts.Proved(), starts.Doubts())
	}
}
