package runjudge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// WasDrained reports whether Nomad has stopped an allocation to move it to another host.
func WasDrained(a *api.AllocationListStub) bool {
	return a.DesiredDescription == "alloc is being migrated"
}

// WasLost reports whether Nomad has given an allocation up with its node. A client that returns changes only its status.
func WasLost(a *api.AllocationListStub) bool {
	return a.ClientStatus == api.AllocClientStatusLost || a.DesiredDescription == "alloc is lost since its node is down"
}

// HadIdleGPU reports whether an allocation's host has found a card that its task doesn't use.
func HadIdleGPU(a *api.AllocationListStub) bool { return hadEvent(a, "gpu_idle") }

// hadEvent takes a hostapi.EventCode.
func hadEvent(a *api.AllocationListStub, code string) bool {
	return slices.ContainsFunc(taskState(a).Events, func(e *api.TaskEvent) bool { return e != nil && e.Details["code"] == code })
}

// idleWarning returns the host's warning of a stop for idleness, unless it has been withdrawn.
func idleWarning(state *api.TaskState) (warning string) {
	for _, e := range state.Events {
		switch cmp.Or(e, &api.TaskEvent{}).Details["code"] {
		case "idle_warning":
			warning = e.DisplayMessage
		case "idle_withdrawn":
			warning = ""
		}
	}
	return warning
}

func isWanted(a *api.AllocationListStub) bool {
	return a.DesiredStatus != api.AllocDesiredStatusStop && a.DesiredStatus != api.AllocDesiredStatusEvict
}

// LacksBudget reports whether a start failed because the job's budget is too small. The ledger has one
// code for budgets and balances, but its words never change, because digests cover them.
func LacksBudget(why string) bool { return strings.Contains(why, " left of its budget of ") }

// Termination returns the event of a dead task's end; nil if there is none, or if Nomad began to
// kill the task first. A killed task's exit code says nothing: it may well be 0.
// But if only the delivery of its files was left, and that has succeeded, the task counts as ended by itself.
func Termination(s *api.TaskState) (end *api.TaskEvent) {
	if s == nil || s.State != "dead" {
		return nil
	}
	isKilled := false
	for _, e := range s.Events {
		switch cmp.Or(e, &api.TaskEvent{}).Type {
		case api.TaskKilling:
			isKilled = true
		case api.TaskRestarting:
			if !isKilled {
				end = nil
			}
		case api.TaskTerminated:
			if startcode.Of(e.Message) == startcode.Finished {
				plain := *e
				plain.Message = ""
				end = &plain
			} else if !isKilled {
				end = e
			}
		}
	}
	return end
}

// taskState returns the state of a run's only task, which is empty until its host has reported.
func taskState(a *api.AllocationListStub) *api.TaskState {
	for _, state := range a.TaskStates {
		if state != nil {
			return state
		}
	}
	return &api.TaskState{}
}

// judgeAttempt records an allocation's start, and its end if it has come.
func (f *Facts) judgeAttempt(attempt *joulev1.RunAttempt) {
	a := f.alloc(attempt)
	if a == nil {
		attempt.Cause, attempt.Detail, attempt.EndedUnixMs = joulev1.RunCauseStopped, "its job was removed from Nomad", f.Now.UnixMilli()
		return
	}
	state := taskState(a)
	attempt.GpuIdle = attempt.GpuIdle || HadIdleGPU(a) // Nomad keeps only ten events
	attempt.GpuFaulty = attempt.GpuFaulty || hadEvent(a, "gpu_faulty")
	attempt.GpuShared = attempt.GpuShared || hadEvent(a, "gpu_shared")
	hasStarted := !state.StartedAt.IsZero()
	if hasStarted {
		attempt.StartedUnixMs = state.StartedAt.UnixMilli()
	}
	isUnderWay := a.ClientStatus == api.AllocClientStatusPending || a.ClientStatus == api.AllocClientStatusRunning
	if isUnderWay && !WasLost(a) && (hasStarted || isWanted(a)) {
		attempt.Detail = ""
		if f.StopIdle > 0 {
			attempt.Detail = idleWarning(state)
		}
		if n := len(state.Events); !hasStarted && n > 0 && state.Events[n-1] != nil {
			attempt.Detail = state.Events[n-1].DisplayMessage
		}
		return
	}
	attempt.EndedUnixMs = time.Unix(0, a.ModifyTime).UnixMilli()
	// A lost allocation's exit doesn't count, even if its host returns and reports one. Its replacement may be running, and
	// the run would have two results.
	if end := Termination(state); end != nil && !WasLost(a) {
		f.judgeTermination(attempt, end)
		return
	}
	attempt.Cause, attempt.Detail = causeWithoutExit(a, hasStarted)
	hadNoClient := func(e *api.TaskEvent) bool { return e != nil && startcode.Of(e.Message) == startcode.NoClient }
	if !WasLost(a) && slices.ContainsFunc(state.Events, hadNoClient) {
		attempt.ExitCode = new(int32(exitcode.Stopped))
	}
}

// causeWithoutExit says why an allocation has ended whose command didn't.
func causeWithoutExit(a *api.AllocationListStub, hasStarted bool) (cause, detail string) {
	code, why := startcode.Parse(failureMessage(a))
	switch {
	case WasLost(a):
		return joulev1.RunCauseHostLost, "its host was lost"
	case WasDrained(a):
		return joulev1.RunCauseMoved, "its host was drained or paused"
	case !isWanted(a):
		return joulev1.RunCauseStopped, "it was stopped"
	case hasStarted:
		return joulev1.RunCauseStopped, cmp.Or(why, "it was stopped")
	case LacksBudget(why):
		return joulev1.RunCauseBudget, why
	case code.Fault() == startcode.Customer:
		return joulev1.RunCauseNoMoney, why
	}
	return joulev1.RunCauseCantStart, cmp.Or(why, "its command didn't start")
}

// failureMessage says why a task didn't start, or why its Nomad client killed it.
func failureMessage(a *api.AllocationListStub) string {
	for _, e := range taskState(a).Events {
		if e != nil && (e.FailsTask || slices.Contains([]string{api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation, taskHookFailed, api.TaskKilling}, e.Type)) {
			return e.DisplayMessage
		}
	}
	return ""
}

// judgeTermination reads the event of a task's end, which has a message if the host stopped the task.
func (f *Facts) judgeTermination(attempt *joulev1.RunAttempt, end *api.TaskEvent) {
	code, message := startcode.Parse(end.Message)
	// Hosts up to release 0.6 report a kill of any process at any time, also if the command has survived it.
	hadKill := end.Details["oom_killed"] == "true" && !strings.HasPrefix(message, "stopped") && code.Fault() != startcode.Card
	attempt.Detail = strings.TrimPrefix(message, "stopped: ")
	switch {
	case hadKill && (end.ExitCode == exitKilled || end.ExitCode == 0):
		attempt.Cause, attempt.Detail = joulev1.RunCauseOutOfMemory, "it used more memory than --memory allows"
	case hadKill || end.Message == "":
		f.judgeExit(attempt, end)
	case f.LeaseCauses[attempt.AllocId] != "": // a host's word can't restart what the servers have stopped
		attempt.Cause = f.LeaseCauses[attempt.AllocId]
	// A host's claim of idleness counts only with --stop-idle. Otherwise a record could name a limit that the customer never
	// set.
	case code == startcode.Idle && f.StopIdle > 0:
		attempt.Cause, attempt.Detail = joulev1.RunCauseIdle, fmt.Sprintf("it was idle for %v (--stop-idle)", f.StopIdle)
	case code == startcode.NoClient:
		attempt.Cause, attempt.ExitCode = joulev1.RunCauseStopped, new(int32(exitcode.Stopped))
	case code.Fault() == startcode.Host:
		attempt.Cause = joulev1.RunCauseHostLost
	case code.Fault() == startcode.Card:
		attempt.Cause = joulev1.RunCauseGPUFailed
	case strings.HasSuffix(message, startcode.OwnersStop):
		attempt.Cause = joulev1.RunCauseMoved
	default:
		attempt.Cause = joulev1.RunCauseStopped
	}
}

// missedClient reports whether an attempt has waited in vain for `joule run`. No other stopped attempt has an exit code.
func missedClient(attempt *joulev1.RunAttempt) bool {
	return stateAfter(attempt) == joulev1.RunStopped && attempt.ExitCode != nil
}

func (f *Facts) judgeExit(attempt *joulev1.RunAttempt, end *api.TaskEvent) {
	exit := end.ExitCode
	if end.Signal != 0 {
		exit = exitSignal + end.Signal
	}
	attempt.Cause, attempt.Detail, attempt.ExitCode = joulev1.RunCauseExited, fmt.Sprint("exit code ", exit), new(int32(exit))
	if exit == exitcode.TimeLimit && f.TimeLimit > 0 {
		attempt.Cause, attempt.Detail = joulev1.RunCauseTimeLimit, fmt.Sprint("it reached its time limit of ", f.TimeLimit)
	}
	if exit == exitcode.Incomplete && f.UsesBucket {
		attempt.Cause, attempt.Detail = joulev1.RunCauseIncomplete, "its files weren't copied from or to the bucket: see its log"
	}
}
