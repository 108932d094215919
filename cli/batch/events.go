package batch

import (
	"cmp"
	"syscall"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// taskState is the state of an allocation's task; an empty one until its host has reported any.
func taskState(a *api.AllocationListStub) *api.TaskState {
	if a == nil {
		return &api.TaskState{}
	}
	return cmp.Or(a.TaskStates[taskName], &api.TaskState{})
}

func hasEnded(a *api.AllocationListStub) bool {
	return taskState(a).State == "dead" || a.ClientStatus == api.AllocClientStatusFailed
}

// outcome returns the judge's exit code: as the command's own, or in an error that says what else has ended the run.
func (f *follower) outcome() (exit int, err error) {
	run, exit := f.record, runjudge.ExitCode(f.record)
	switch {
	case f.spec.Stdin && f.attempt != nil && (run.Cause == joulev1.RunCauseHostLost || run.Cause == joulev1.RunCauseMoved):
		return 0, failure(exit, "%s was stopped: its host was lost or drained, and standard input can't be read twice", f.name)
	case run.Cause == joulev1.RunCauseTimeLimit && time.Since(f.began) >= f.spec.TimeLimit: // an earlier 124 is the command's own
		return 0, failure(exit, "%s was stopped: %s", f.name, run.Detail)
	case run.ExitCode != nil && run.State != joulev1.RunStopped:
		if end := nomad.Termination(taskState(f.verdict.Alloc)); end != nil && end.Signal != 0 {
			return 0, failure(exit, "%s was stopped by a signal: %v", f.name, syscall.Signal(end.Signal))
		}
		return exit, nil
	case run.Cause == joulev1.RunCauseCantStart:
		return 0, failure(exit, "%s can't start: %s", f.name, run.Detail)
	case run.Cause == joulev1.RunCauseGPUFailed:
		return 0, failure(exit, "%s has failed: %s", f.name, run.Detail)
	case run.Cause == joulev1.RunCauseBudget:
		return 0, failure(exit, "%s can't start: --budget is too small: %s", f.name, run.Detail)
	}
	return 0, failure(exit, "%s was stopped: %s", f.name, cmp.Or(f.withdrawn, run.Detail))
}
