package joulev1

// The states of a Run.
const (
	RunWaiting   = "waiting"
	RunRunning   = "running"
	RunSucceeded = "succeeded"
	RunFailed    = "failed"
	RunStopped   = "stopped"
)

// The causes of the end of a RunAttempt.
const (
	RunCauseExited      = "exited"
	RunCauseOutOfMemory = "out_of_memory"
	RunCauseTimeLimit   = "time_limit"
	RunCauseIncomplete  = "incomplete"
	RunCauseCantStart   = "cant_start"
	RunCauseNoMoney     = "no_money"
	RunCauseBudget      = "budget"
	RunCauseHostLost    = "host_lost"
	RunCauseGPUFailed   = "gpu_failed"
	RunCauseMoved       = "moved"
	RunCauseIdle        = "idle"
	RunCauseStopped     = "stopped"
)

// HasEnded reports whether the run neither runs nor waits. A retry starts it again.
func (r *Run) HasEnded() bool { return r.GetState() != RunWaiting && r.GetState() != RunRunning }

// LastHost returns the host of the run's newest attempt, or "".
func (r *Run) LastHost() string {
	if len(r.GetAttempts()) == 0 {
		return ""
	}
	return r.Attempts[len(r.Attempts)-1].Host
}
