package nomad

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
)

func TestOnlyAnExitCodeOfZeroIsARunsSuccess(t *testing.T) {
	alloc := func(index uint64, status string, events ...*api.TaskEvent) *api.AllocationListStub {
		state := &api.TaskState{State: "dead", StartedAt: time.Unix(1, 0), Events: events}
		return &api.AllocationListStub{ID: fmt.Sprint(index), CreateIndex: index, ClientStatus: status, TaskStates: map[string]*api.TaskState{"main": state}}
	}
	exited := &api.TaskEvent{Type: api.TaskTerminated}
	unstarted := alloc(1, "failed", &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: "no such image"})
	unstarted.TaskStates["main"].StartedAt = time.Time{}
	for want, allocs := range map[string][]*api.AllocationListStub{
		"":               {alloc(2, "complete", exited), alloc(1, "lost")},
		"exit code 123":  {alloc(1, "failed", &api.TaskEvent{Type: api.TaskTerminated, ExitCode: 123})},
		"it was stopped": {alloc(1, "complete", &api.TaskEvent{Type: api.TaskKilling}, exited)},
		"no money":       {alloc(1, "failed", &api.TaskEvent{Type: api.TaskTerminated, Message: "stopped: no money"})},
		"it used more memory than --memory allows": {alloc(1, "failed", &api.TaskEvent{Type: api.TaskTerminated, Details: map[string]string{"oom_killed": "true"}})},
		"its host was lost":                        {alloc(1, "lost")},
		"no such image":                            {unstarted},
	} {
		if got := runjudge.EndingOf(judgeDeadJob(&api.JobListStub{}, allocs)); got.Failure != want || got.Began != (allocs[0] != unstarted) {
			t.Errorf("got %+v, want the failure %q", got, want)
		}
	}
}
