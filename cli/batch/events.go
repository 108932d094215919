package batch

import (
	"cmp"
	"slices"
	"strings"
	"syscall"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

// taskState is the state of an allocation's task; an empty one until its host has reported any.
func taskState(a *api.AllocationListStub) *api.TaskState {
	return cmp.Or(a.TaskStates[taskName], &api.TaskState{})
}

func hasEnded(a *api.AllocationListStub) bool {
	return taskState(a).State == "dead" || a.ClientStatus == api.AllocClientStatusFailed
}

// outcome converts a termination event to the run's exit code or error. The event has a
// message if the host stopped the task.
func outcome(name string, e *api.TaskEvent) (exit int, err error) {
	switch {
	case e.Details["oom_killed"] == "true":
		return 0, failure(exitSignal+int(syscall.SIGKILL), "%s was stopped: it used more memory than --memory allows", name)
	case e.Message != "":
		return 0, failure(exitStopped, "%s was stopped: %s", name, strings.TrimPrefix(e.Message, "stopped: "))
	case e.Signal != 0:
		return 0, failure(exitSignal+e.Signal, "%s was stopped by a signal: %v", name, syscall.Signal(e.Signal))
	}
	return e.ExitCode, nil
}

// whyFailed says why a task didn't begin, or why its Nomad client killed it.
func whyFailed(a *api.AllocationListStub) string { return startcode.Text(failureMessage(a)) }

// failureMessage is whyFailed with the cause's code.
func failureMessage(a *api.AllocationListStub) string {
	for _, e := range taskState(a).Events {
		if e.FailsTask || slices.Contains([]string{api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation, api.TaskKilling}, e.Type) {
			return e.DisplayMessage
		}
	}
	return cmp.Or(a.ClientDescription, "Nomad doesn't say why")
}
