package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/sleep"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// The bounds of the backoff before a job is submitted again.
	backoffMin, backoffMax = 5 * time.Second, time.Minute
	// outageMax is how long Nomad may fail to answer before the run gives up.
	outageMax = 10 * time.Minute
)

// follower watches a job until its command has ended, and determines the run's result.
type follower struct {
	*submission
	abort          context.CancelCauseFunc // stops the job and fails the run
	stdin          io.Reader
	stdout, stderr *spool
	events         *events.Stream
	began          time.Time // before the submission, by the wall clock, which goes on while this machine sleeps

	record    *joulev1.Run // what the judge has found so far
	verdict   runjudge.Verdict
	allocs    []*api.AllocationListStub
	withdrawn string          // why the job is no longer this run's
	gaveUp    bool            // no other host is left on which to try a failed start
	isOwn     map[string]bool // by allocation: another run may have taken the job's name

	attempt      *attempt // the latest that began
	hasFiles     bool     // the last attempt that ran the command has delivered its files
	repeated     bool     // standard output holds bytes of an earlier attempt
	local        *localdirs.Record
	waitingSince time.Time
	withdrawnAt  time.Time
	backoff      time.Duration
	retryAt      time.Time
	warned       []string
	askedPlaceAt time.Time

	mu         sync.Mutex
	lastStatus string
}

// printStatus writes a line to stderr, unless it repeats the previous status.
func (f *follower) printStatus(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if text := fmt.Sprintf(format, args...); text != f.lastStatus {
		f.lastStatus = text
		f.events.Emit(events.Status, events.Fields{"text": text})
		f.stderr.add([]byte(output.Clean(text) + "\n"))
	}
}

// run follows the job to its end, waits for its output and files, and returns the result.
func (f *follower) run(ctx context.Context) (exit int, err error) {
	err = f.watch(ctx)
	if err == nil {
		exit, err = f.outcome()
	}
	if f.attempt != nil {
		err = errors.Join(err, f.attempt.finish())
	}
	if err == nil && f.repeated && !f.spec.resumes() {
		err = failure(exitcode.Incomplete, "%s ended with exit code %d, but it started more than once: standard output includes the earlier attempts", f.name, exit)
	}
	if exit == 0 && err == nil {
		err = f.dropSavedOut()
	}
	return exit, err
}

// watch returns nil once the judge has found the run's end, or else why this client has given up.
func (f *follower) watch(ctx context.Context) error {
	f.record, f.isOwn, f.waitingSince = &joulev1.Run{State: joulev1.RunWaiting}, map[string]bool{}, time.Now()
	for answered := time.Now(); sleep.For(ctx, pollEvery); {
		err := f.poll(ctx)
		_, final := errors.AsType[*Error](err)
		switch {
		case f.record.HasEnded() || final || ctx.Err() != nil:
			return cmp.Or(err, ctx.Err())
		case err == nil:
			answered = time.Now()
		case forbidden(err) || time.Since(answered) > outageMax:
			return failure(exitcode.Stopped, "%s can't be followed any more: %w", f.name, err)
		default:
			f.printStatus("Nomad is unreachable, the job keeps running: %v", err)
			sleep.For(ctx, time.Second)
		}
	}
	return ctx.Err()
}

// poll checks the job once. An *Error ends the run; any other error is a failed call to Nomad.
func (f *follower) poll(run context.Context) error {
	ctx, cancel := context.WithTimeout(run, callTimeout)
	defer cancel()
	job, err := f.judge(ctx)
	if err != nil {
		return err
	}
	last := f.verdict.Alloc
	began := !taskState(last).StartedAt.IsZero()
	if began {
		if err := f.attach(run, last); err != nil {
			return err
		}
	}
	for _, warning := range render.GPUWarnings(f.record) {
		if !slices.Contains(f.warned, warning) {
			f.warned = append(f.warned, warning)
			f.printStatus("%s: %s", f.name, warning)
		}
	}
	ctx, cancel = context.WithTimeout(run, callTimeout) // a replaced attempt's files may have taken long
	defer cancel()
	switch {
	case f.record.HasEnded():
		if began && last.DesiredStatus != api.AllocDesiredStatusRun { // Nomad may have placed a replacement, which has nothing left to do
			if err := f.stop(ctx); err != nil {
				f.printStatus("%s: %v", f.name, err)
			}
		}
		return nil
	case f.record.State == joulev1.RunRunning:
		f.waitingSince = time.Now()
		return f.checkStop()
	case f.isPlaced():
		f.printDownload(last)
	case job == nil: // the next poll reads it
	case runjudge.StateOf(job) == runjudge.Dead:
		err = f.startAgain(ctx, job)
	default:
		err = f.printPlacementFailure(ctx, job)
	}
	if err != nil {
		return err
	}
	return f.checkWait()
}

// isPlaced reports whether the run has an allocation that is meant to run, and hasn't ended.
func (f *follower) isPlaced() bool {
	return f.verdict.Alloc != nil && f.verdict.Attempt.Cause == "" && f.verdict.Alloc.DesiredStatus == api.AllocDesiredStatusRun
}

// judge shows Nomad's state to the judge. It reads and returns the job only if the last poll found the run without a host.
func (f *follower) judge(ctx context.Context) (job *api.Job, err error) {
	facts := runjudge.Facts{Job: runjudge.Live, TimeLimit: f.needs.TimeLimit, StopIdle: f.needs.StopIdle, UsesBucket: f.needs.UsesBucket, ReadsStdin: f.spec.Stdin}
	if !f.isPlaced() {
		job, f.withdrawn, err = f.current(ctx)
		if err != nil {
			return nil, err
		}
		facts.Job = runjudge.StateOf(job)
	}
	if f.gaveUp {
		facts.Job = runjudge.Abandoned
	}
	facts.Allocs, err = f.allocations(ctx)
	if err != nil {
		return nil, err
	}
	before := f.verdict.Attempt
	f.allocs, f.verdict = facts.Allocs, runjudge.Judge(f.record, facts)
	if f.verdict.Attempt != before { // the servers may have submitted the job again during a backoff
		f.retryAt = time.Time{}
	}
	return job, nil
}

// allocations returns those of this run, oldest first. It also notifies the current attempt if its task has ended or is lost.
func (f *follower) allocations(ctx context.Context) ([]*api.AllocationListStub, error) {
	allocs, _, err := f.nomad.Jobs().Allocations(f.name, true, f.queryOptions(ctx))
	if err != nil {
		return nil, err
	}
	for _, a := range allocs {
		if _, isKnown := f.isOwn[a.ID]; !isKnown && a.CreateIndex > f.index {
			full, _, err := f.nomad.Allocations().Info(a.ID, f.queryOptions(ctx))
			if err != nil {
				return nil, err
			}
			f.isOwn[a.ID] = full.Job != nil && full.Job.Meta[runMeta] == f.runID
		}
		switch {
		case f.attempt == nil || f.attempt.alloc != a.ID:
		case nomad.WasLost(a):
			f.attempt.cancel()
		case hasEnded(a):
			f.attempt.taskEnded()
		}
	}
	slices.SortFunc(allocs, func(a, b *api.AllocationListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	return slices.DeleteFunc(allocs, func(a *api.AllocationListStub) bool { return !f.isOwn[a.ID] }), nil
}

// checkStop gives up on a host that doesn't report the end of a stopped job's task.
func (f *follower) checkStop() error {
	if f.withdrawn == "" {
		return nil
	}
	f.withdrawnAt = cmp.Or(f.withdrawnAt, time.Now())
	if time.Since(f.withdrawnAt) > stopWait {
		return failure(exitcode.Stopped, "%s was stopped: %s", f.name, f.withdrawn)
	}
	return nil
}

// attach starts an attempt for an allocation whose task has begun, in place of the previous
// attempt.
func (f *follower) attach(ctx context.Context, a *api.AllocationListStub) error {
	restarted := taskState(a).Restarts > 0
	switch old := f.attempt; {
	case restarted && f.spec.transfers():
		return failure(exitcode.Stopped, "%s was stopped: somebody restarted its task in Nomad", f.name)
	case old == nil:
		f.printStatus("%s: runs on %s", f.name, a.NodeName)
	case old.alloc == a.ID:
		f.repeated = f.repeated || restarted
		return nil
	default:
		if err := old.handOver(); err != nil {
			return err
		}
		f.repeated = f.repeated || old.wroteStdout
		f.printStatus("%s: %s, restarting on %s", f.name, f.whyMoved(old), a.NodeName)
	}
	f.events.Emit(events.Placement, events.Fields{"host": a.NodeName})
	f.attempt = f.startAttempt(ctx, a.ID)
	f.backoff, f.retryAt = 0, time.Time{}
	f.waitingSince = time.Now()
	if hasEnded(a) {
		f.attempt.taskEnded()
	}
	return nil
}

func (f *follower) whyMoved(old *attempt) string {
	for _, ended := range f.record.Attempts {
		if ended.AllocId == old.alloc && ended.Cause == joulev1.RunCauseGPUFailed {
			return "its GPU has failed"
		}
	}
	return "its host was lost or drained"
}

func (f *follower) checkWait() error {
	if limit := f.spec.MaxWait; limit > 0 && time.Since(f.waitingSince) > limit {
		return failure(exitcode.TimeLimit, "%s was stopped: it didn't start within --max-wait %v", f.name, limit)
	}
	return nil
}

// printPlacementFailure prints why Nomad finds no host. It gives up on a run that has never started, and has no host left to try.
func (f *follower) printPlacementFailure(ctx context.Context, job *api.Job) error {
	if why := runjudge.QueueReason(job.Meta[runjudge.QueuedMeta]); why != "" {
		const emptyQueueWait = 3 * time.Second // every writer passes through the queue
		if time.Since(f.waitingSince) > emptyQueueWait {
			f.printStatus("%s waits: %s. `joule runs %[1]s` names the run ahead of it", f.name, why)
		}
		return nil
	}
	if runjudge.IsHeld(job) {
		f.printPlace()
		return nil
	}
	evals, _, err := f.nomad.Jobs().Evaluations(f.name, f.queryOptions(ctx))
	for _, e := range evals {
		why := nomad.Missing(e.FailedTGAllocs)
		if why == "" || e.ModifyIndex < *job.JobModifyIndex {
			continue
		}
		mayBeBad := f.attempt == nil && f.verdict.Attempt.GetCause() == joulev1.RunCauseCantStart && !f.verdict.Fault.SparesJob()
		f.gaveUp = mayBeBad && !lacksOnlyRoom(e.FailedTGAllocs)
		if !f.gaveUp {
			f.printStatus("%s waits for a host: %s%s", f.name, why, runjudge.CapAdvice(e.FailedTGAllocs))
		}
		break
	}
	return err
}

// printPlace says where a held run stands. It is silent at first, because a run may only be passing through the queue.
func (f *follower) printPlace() {
	const silentFor, askEvery = time.Second, 5 * time.Second
	if time.Since(f.waitingSince) < silentFor || time.Since(f.askedPlaceAt) < askEvery {
		return
	}
	f.askedPlaceAt = time.Now()
	why := ""
	if f.spec.WhyHeld != nil {
		why = f.spec.WhyHeld(f.name)
	}
	f.printStatus("%s waits: %s", f.name, cmp.Or(why, runjudge.HeldReason))
}

// startAgain submits the dead job of a run that goes on. It backs off after a failed start, unless another host fits.
func (f *follower) startAgain(ctx context.Context, job *api.Job) error {
	last := f.verdict.Attempt
	if last.Cause == joulev1.RunCauseCantStart && f.retryAt.IsZero() {
		retried, err := f.retryElsewhere(ctx, job, last)
		if retried || err != nil {
			return err
		}
	}
	if !f.verdict.Resubmit {
		f.gaveUp = true
		return nil
	}
	f.printStatus("%s waits: %s", f.name, last.Detail)
	if f.retryAt.IsZero() && (last.Cause == joulev1.RunCauseCantStart || last.Cause == joulev1.RunCauseNoMoney) {
		f.backoff = min(max(2*f.backoff, backoffMin), backoffMax)
		f.retryAt = time.Now().Add(f.backoff)
	}
	if time.Now().Before(f.retryAt) {
		return nil
	}
	f.retryAt = time.Time{}
	// Nomad ignores a forced reschedule where a job allows no attempts, but it places a new version.
	job.Meta[retryMeta] = fmt.Sprint(*job.Version + 1)
	_, _, err := f.nomad.Jobs().EnforceRegister(job, *job.JobModifyIndex, f.writeOptions(ctx))
	return err
}
