package nomad

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

func TestReplacementOfADrainedBatchTask(t *testing.T) {
	ended, killing := &api.TaskEvent{Type: api.TaskTerminated}, &api.TaskEvent{Type: api.TaskKilling}
	for name, c := range map[string]struct {
		events   []*api.TaskEvent
		attempts int
		index    string
		want     string
		err      error
	}{
		"finished":             {events: []*api.TaskEvent{ended}, err: ErrNotWanted},
		"finished just before": {events: []*api.TaskEvent{ended, killing}, err: ErrNotWanted},
		"may be repeated":      {events: []*api.TaskEvent{ended}, attempts: 1, want: "a0"},
		"cut off":              {events: []*api.TaskEvent{killing, ended}, want: "a0"},
		"stopped by its host":  {events: []*api.TaskEvent{{Type: api.TaskTerminated, Message: "the host restarted"}}, want: "a0"},
		"another of the array": {events: []*api.TaskEvent{ended}, index: "[1]"},
		"never began":          {},
	} {
		t.Run(name, func(t *testing.T) {
			alloc, node := placed(nil)
			alloc.CreateIndex, alloc.Job.Type, alloc.Job.Version = 2, p("batch"), p(uint64(0))
			group := alloc.Job.TaskGroups[1]
			group.Tasks, group.ReschedulePolicy = group.Tasks[:1], &api.ReschedulePolicy{Attempts: &c.attempts}
			state := &api.TaskState{State: "dead", Events: c.events}
			if c.events != nil {
				state.StartedAt = time.Now()
			}
			answers := map[string]any{"/v1/allocation/a1": alloc, "/v1/node/n1": node, "/v1/job/job/allocations": []api.AllocationListStub{
				{ID: "a0", Name: c.index, CreateIndex: 1, DesiredDescription: "alloc is being migrated", TaskStates: map[string]*api.TaskState{"main": state}}}}
			srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _ = json.NewEncoder(w).Encode(answers[r.URL.Path]) }))
			defer srv.Close()
			client, err := NewClient(srv.URL, "")
			if err != nil {
				t.Fatal(err)
			}
			if got, err := client.Task(t.Context(), "a1", "main"); !errors.Is(err, c.err) || err == nil && got.RerunOf != c.want {
				t.Errorf("got %+v, %v, want a rerun of %q, %v", got, err, c.want, c.err)
			}
		})
	}
}
