// Package runjudge decides whether a run has ended, how, and with which exit code (rule R5). `joule run`, the servers'
// records and release commands call it; `joule wait`, notifications and the Python library show what it has decided.
// It uses no I/O and no clock.
package runjudge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// replacementWait is how long a dead job waits for its client or the market to try another host.
	replacementWait = 15 * time.Second
	// clientWait outlasts the longest pause before an attached client submits its job again.
	clientWait = 90 * time.Second
	// HostFailuresMax bounds how often hosts can make a run start again by their own word, as by claiming a restart.
	// Failed starts have a count of their own.
	HostFailuresMax = 10
	// deadCardsMax ends a run, because its program may be what kills the cards.
	deadCardsMax = 2
)

// The exit codes that Joule gives a meaning, besides those of package exitcode.
const (
	exitCantStart = 1
	exitBudget    = 6
	exitSignal    = 128 // plus the signal's number
	exitKilled    = 137
	exitMax       = 255
)

// JobState says whether a run's job can get another allocation.
type JobState int

// The states of a job.
const (
	Withdrawn JobState = iota // it was stopped or removed, or another run has taken its name
	Live                      // it has an allocation, or Nomad is looking for a host
	Dead                      // Nomad places it again only if it is submitted again
	Abandoned                 // nobody has stopped it, but nobody will submit it again
)

// StateOf returns the state of a job that Nomad has returned, or of nil.
func StateOf(job *api.Job) JobState {
	switch {
	case job == nil || *job.Stop:
		return Withdrawn
	case job.TaskGroups[0].Count != nil && *job.TaskGroups[0].Count == 0:
		return Withdrawn
	case *job.Status == "dead":
		return Dead
	}
	return Live
}

// Facts is what is known of a run. Read the job before its allocations, so that a dead job lacks none of them. In the other
// order, a replacement could run and end between the two reads, and the run would be judged by the attempt before it.
type Facts struct {
	Job      JobState
	Allocs   []*api.AllocationListStub // oldest first
	Unplaced string                    // why Nomad finds no host
	// LeaseCauses says, by allocation, why the ledger has ended a lease. Without it, those causes are "stopped".
	LeaseCauses map[string]string
	// Now is zero for the run's own client, which needn't wait for anybody else to submit the job again.
	Now time.Time

	Detached   bool
	TimeLimit  time.Duration // 0: none
	StopIdle   time.Duration // 0: never
	UsesBucket bool
	ReadsStdin bool // so its first attempt that starts is its last
}

func (f *Facts) alloc(attempt *joulev1.RunAttempt) *api.AllocationListStub {
	for _, a := range f.Allocs {
		if a.ID == attempt.GetAllocId() {
			return a
		}
	}
	return nil
}

// Verdict is what Judge finds besides the run's record.
type Verdict struct {
	Attempt  *joulev1.RunAttempt     // that decides the run's state; nil: it has none
	Alloc    *api.AllocationListStub // of Attempt; nil: Nomad doesn't have it
	Resubmit bool                    // the run can go on, but only if its job is submitted again (rule R4)
	Fault    startcode.Fault         // of Alloc's start, if that has failed
}

// Judge brings a run's record up to date. The record may be empty, or have attempts with what their hosts have
// reported in Files. An attempt that has ended keeps its cause.
func Judge(run *joulev1.Run, f Facts) Verdict {
	for _, a := range f.Allocs {
		if !slices.ContainsFunc(run.Attempts, func(known *joulev1.RunAttempt) bool { return known.AllocId == a.ID }) {
			run.Attempts = append(run.Attempts, &joulev1.RunAttempt{AllocId: a.ID, Host: a.NodeName, Retry: run.Retries})
		}
	}
	for _, attempt := range run.Attempts {
		// An attempt is judged only until it has a cause. Nomad later forgets the allocation, and a host that returns can
		// change its status, so a second judgement could contradict what the customer was told.
		if attempt.Cause == "" {
			f.judgeAttempt(attempt)
		}
		f.judgeFiles(attempt)
	}
	endBeforeSuccessors(run.Attempts)
	last, counted := decisive(run), run.Attempts
	if i := slices.IndexFunc(run.Attempts, hasStarted); f.ReadsStdin && i >= 0 { // Nomad replaces it all the same
		last, counted = run.Attempts[i], run.Attempts[:i+1]
	}
	v := Verdict{Attempt: last, Alloc: f.alloc(last)}
	if v.Alloc != nil {
		v.Fault = Blame(v.Alloc, f.Allocs)
	}
	v.Resubmit = f.Job == Dead && f.canGoOn(run, v)
	f.setState(run, v)
	sumFiles(run, counted)
	if run.HasEnded() || f.Detached && f.awaitsOtherHost(last) {
		v.Resubmit = false
	}
	return v
}

// endBeforeSuccessors corrects the end of an attempt whose lost host has reported it only when it returned.
func endBeforeSuccessors(attempts []*joulev1.RunAttempt) {
	for i := 1; i < len(attempts); i++ {
		lost, next := attempts[i-1], attempts[i]
		if lost.Cause == joulev1.RunCauseHostLost && next.StartedUnixMs != 0 {
			lost.EndedUnixMs = min(lost.EndedUnixMs, next.StartedUnixMs)
		}
	}
}

func hasStarted(attempt *joulev1.RunAttempt) bool { return attempt.GetStartedUnixMs() != 0 }

// isFinal reports whether an attempt has left nothing for another one to do.
func isFinal(attempt *joulev1.RunAttempt) bool {
	return attempt.GetCause() == joulev1.RunCauseExited || attempt.GetCause() == joulev1.RunCauseTimeLimit
}

// decisive returns the attempt that decides a run's state: the newest since the last retry. But if a command has ended
// by itself, Nomad may still place a replacement, which never starts. Nor does the end of such a replacement end a run whose
// task is still saving its files.
func decisive(run *joulev1.Run) (last *joulev1.RunAttempt) {
	for _, attempt := range run.Attempts {
		isOutlived := hasStarted(last) && last.Cause == "" && attempt.Cause != ""
		isNeedless := (isFinal(last) || isOutlived) && !hasStarted(attempt)
		if attempt.Retry == run.Retries && !isNeedless {
			last = attempt
		}
	}
	return last
}

// tally counts a run's attempts since its last retry.
type tally struct {
	hasRun                                bool
	hostFailures, failedStarts, deadCards int
}

func (f *Facts) tally(run *joulev1.Run) (t tally) {
	for _, attempt := range run.Attempts {
		if attempt.Retry != run.Retries {
			continue
		}
		t.hasRun = t.hasRun || hasStarted(attempt)
		switch a := f.alloc(attempt); {
		case attempt.Cause == joulev1.RunCauseGPUFailed:
			t.deadCards++
		case a == nil || !isWanted(a) || attempt.Cause == joulev1.RunCauseNoMoney:
		case attempt.Cause != joulev1.RunCauseCantStart:
			t.hostFailures++
		case Blame(a, f.Allocs) != startcode.Card:
			t.failedStarts++
		}
	}
	return t
}

// canGoOn reports whether the last attempt has ended for a reason that another attempt needn't meet.
func (f *Facts) canGoOn(run *joulev1.Run, v Verdict) bool {
	// A run whose end is recorded stays ended. `joule wait` or a notification may have announced that end, and the customer
	// would pay for an attempt that nobody waits for.
	if v.Alloc == nil || run.EndedUnixMs != 0 && run.EndedUnixMs == v.Attempt.EndedUnixMs {
		return false
	}
	t := f.tally(run)
	switch v.Attempt.Cause {
	case joulev1.RunCauseHostLost, joulev1.RunCauseMoved:
		return t.hostFailures < HostFailuresMax
	case joulev1.RunCauseGPUFailed:
		return t.deadCards < deadCardsMax
	case joulev1.RunCauseCantStart:
		return (t.hasRun || v.Fault.SparesJob()) && t.failedStarts < HostFailuresMax
	case joulev1.RunCauseStopped: // Nomad stops a replacement if it takes a returning host's report for success
		return !isWanted(v.Alloc) || missedClient(v.Attempt) && !f.Detached && t.hostFailures < HostFailuresMax
	case joulev1.RunCauseNoMoney:
		return !f.Detached && v.Attempt.StartedUnixMs == 0
	}
	return false
}

func (f *Facts) endedWithin(attempt *joulev1.RunAttempt, limit time.Duration) bool {
	return f.Now.Sub(time.UnixMilli(attempt.EndedUnixMs)) < limit
}

func (f *Facts) awaitsOtherHost(last *joulev1.RunAttempt) bool {
	return last.GetCause() == joulev1.RunCauseCantStart && f.endedWithin(last, replacementWait)
}

// goesOn reports whether a run will get another attempt. An attached run relies on its client, which may be gone.
func (f *Facts) goesOn(v Verdict) bool {
	switch {
	case f.Job == Withdrawn || f.Job == Abandoned || isFinal(v.Attempt) || f.ReadsStdin && hasStarted(v.Attempt):
		return false
	case f.Job == Live:
		return true
	case v.Resubmit:
		return f.Detached || f.endedWithin(v.Attempt, clientWait)
	}
	return f.awaitsOtherHost(v.Attempt)
}

// wasStoppedBetweenAttempts reports whether a run would have gone on after a failed attempt, had it not been stopped.
func (f *Facts) wasStoppedBetweenAttempts(run *joulev1.Run, v Verdict) bool {
	if v.Attempt == nil || stateAfter(v.Attempt) != joulev1.RunFailed || f.ReadsStdin {
		return false
	}
	isRecorded := run.Cause == joulev1.RunCauseStopped && run.EndedUnixMs == v.Attempt.EndedUnixMs
	return isRecorded || f.Job == Withdrawn && f.canGoOn(run, v)
}

func (f *Facts) setState(run *joulev1.Run, v Verdict) {
	last, endedBefore := v.Attempt, run.EndedUnixMs
	isUnderWay := last != nil && last.Cause == ""
	wasStopped := f.wasStoppedBetweenAttempts(run, v)
	run.Cause, run.Detail, run.ExitCode, run.EndedUnixMs = "", "", nil, 0
	switch {
	case isUnderWay && last.StartedUnixMs != 0:
		run.State, run.Detail = joulev1.RunRunning, last.Detail
	case isUnderWay:
		run.State, run.Detail = joulev1.RunWaiting, strings.TrimSuffix("starting on "+last.Host+": "+last.Detail, ": ")
	case f.goesOn(v):
		run.State, run.Detail = joulev1.RunWaiting, cmp.Or(f.Unplaced, last.GetDetail())
	case last == nil:
		run.State, run.Cause, run.Detail = joulev1.RunStopped, joulev1.RunCauseStopped, "it was stopped before it had a host"
		run.EndedUnixMs = cmp.Or(endedBefore, f.Now.UnixMilli())
	case wasStopped:
		run.State, run.Cause, run.Detail = joulev1.RunStopped, joulev1.RunCauseStopped, "it was stopped before its next attempt: "+last.Detail
		run.EndedUnixMs = last.EndedUnixMs
	default:
		run.State, run.Cause, run.Detail = stateAfter(last), last.Cause, last.Detail
		run.ExitCode, run.EndedUnixMs = last.ExitCode, last.EndedUnixMs
	}
	if run.Cause == joulev1.RunCauseGPUFailed && f.tally(run).deadCards >= deadCardsMax {
		run.Detail = "a second GPU has failed under it, so its program may be the cause: " + run.Detail
	}
}

func stateAfter(last *joulev1.RunAttempt) string {
	switch last.Cause {
	case joulev1.RunCauseNoMoney, joulev1.RunCauseBudget, joulev1.RunCauseMoved, joulev1.RunCauseIdle, joulev1.RunCauseStopped:
		return joulev1.RunStopped
	}
	if last.Cause == joulev1.RunCauseExited && last.GetExitCode() == 0 {
		return joulev1.RunSucceeded
	}
	return joulev1.RunFailed
}

// ExitCode returns the exit code of `joule run` and `joule wait` for a run that has ended.
func ExitCode(run *joulev1.Run) int {
	code := int(run.GetExitCode())
	switch {
	case run.State == joulev1.RunSucceeded:
		return 0
	case code > 0 && code <= exitMax:
		return code
	case run.Cause == joulev1.RunCauseOutOfMemory:
		return exitKilled
	case run.Cause == joulev1.RunCauseCantStart:
		return exitCantStart
	case run.Cause == joulev1.RunCauseBudget && decisive(run).GetStartedUnixMs() == 0:
		return exitBudget
	}
	return exitcode.Stopped
}

// Ending is the end of a run as a notification tells it. It converts to nomad.EndedRun.
type Ending struct {
	Job, ID string
	Alloc   string
	At      time.Time
	Began   bool
	Failure string
}

// EndingOf describes a run that has ended.
func EndingOf(run *joulev1.Run) Ending {
	last := decisive(run)
	e := Ending{Job: run.Name, ID: run.Id, Alloc: last.GetAllocId(), At: time.UnixMilli(run.EndedUnixMs), Began: last.GetStartedUnixMs() != 0}
	if run.State != joulev1.RunSucceeded {
		e.Failure = cmp.Or(run.Detail, run.Cause)
	}
	return e
}
