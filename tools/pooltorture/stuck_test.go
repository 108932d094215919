package pooltorture

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// An operator steps in for a task that an agent can neither run nor end, and for nothing else.
func TestTroubleWithAllocations(t *testing.T) {
	const setup = `failed to setup alloc: pre-run hook "volumes" failed: plugin is shut down`
	now := time.Now()
	for _, tc := range []struct {
		name                   string
		status, desired, state string
		says, last             string // what the task says, and the type of its last event
		ago                    time.Duration
		want                   trouble
	}{
		{"a task waits for a dead plugin", api.AllocClientStatusPending, api.AllocDesiredStatusRun, "pending", setup, api.TaskRestarting, time.Second, deadPlugin},
		{"a stopped one doesn't end", api.AllocClientStatusRunning, api.AllocDesiredStatusStop, "running", setup, api.TaskKilling, time.Minute, deadPlugin},
		{"a task runs again", api.AllocClientStatusRunning, api.AllocDesiredStatusRun, "running", setup, api.TaskStarted, time.Minute, noTrouble},
		{"an allocation has ended", api.AllocClientStatusFailed, api.AllocDesiredStatusRun, "dead", setup, api.TaskNotRestarting, time.Minute, noTrouble},
		{"a task only starts slowly", api.AllocClientStatusPending, api.AllocDesiredStatusRun, "pending", "", api.TaskSetup, time.Minute, noTrouble},
		{"one was taken on a moment ago", api.AllocClientStatusPending, api.AllocDesiredStatusRun, "pending", "", api.TaskReceived, time.Second, noTrouble},
		{"one was taken on again and never begun", api.AllocClientStatusRunning, api.AllocDesiredStatusRun, "running", "Standing by", api.TaskReceived, time.Minute, neverBegun},
	} {
		a := &api.AllocationListStub{ClientStatus: tc.status, DesiredStatus: tc.desired,
			TaskStates: map[string]*api.TaskState{"beat": {State: tc.state, Events: []*api.TaskEvent{{DisplayMessage: tc.says}, {Type: tc.last, Time: now.Add(-tc.ago).UnixNano()}}}}}
		if got := whyStuck(a, now); got != tc.want {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}
