package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// A command that lacks funds is tried again after a time between these.
	againMin, againMax = 5 * time.Second, time.Minute
	// awayMax is how long Nomad may fail to answer before the run gives up.
	awayMax = 10 * time.Minute
)

// follower watches a job until its command has ended, and decides what the run came to.
type follower struct {
	*submission
	abort          context.CancelCauseFunc // stops the job and fails the run
	stdin          io.Reader
	stdout, stderr *spool

	attempt      *attempt // the latest that began
	repeated     bool     // standard output holds bytes of an earlier attempt
	verified     string   // the latest allocation known to be of this run
	checkpoint   []string // the names in the last checkpoint that was fetched
	waitingSince time.Time
	withdrawnAt  time.Time
	again        time.Duration
	againAt      time.Time

	mu   sync.Mutex
	said string // last
}

// say tells the user something, unless it was the last thing said.
func (f *follower) say(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if text := fmt.Sprintf(format, args...); text != f.said {
		f.said = text
		f.stderr.add([]byte(output.Clean(text) + "\n"))
	}
}

func (f *follower) toEnd(ctx context.Context) (exit int, err error) {
	end, err := f.watch(ctx)
	if err == nil {
		exit, err = outcome(f.name, end)
	}
	if f.attempt != nil {
		err = errors.Join(err, f.attempt.finish())
	}
	if err == nil && f.repeated && f.spec.Checkpoint == "" {
		err = failure(exitIncomplete, "%s ended with exit code %d, but it began more than once: standard output also holds what it wrote before", f.name, exit)
	}
	return exit, err
}

// watch returns the event of the command's end, or why there will be none.
func (f *follower) watch(ctx context.Context) (*api.TaskEvent, error) {
	f.waitingSince = time.Now()
	for answered := time.Now(); pause(ctx, lookEvery); {
		end, err := f.look(ctx)
		_, final := errors.AsType[*Error](err)
		switch {
		case end != nil || final || ctx.Err() != nil:
			return end, cmp.Or(err, ctx.Err())
		case err == nil:
			answered = time.Now()
		case forbidden(err) || time.Since(answered) > awayMax:
			return nil, failure(exitStopped, "%s can't be followed any more: %w", f.name, err)
		default:
			f.say("Nomad doesn't answer, the job goes on: %v", err)
			pause(ctx, time.Second)
		}
	}
	return nil, ctx.Err()
}

// look asks Nomad once. An *Error ends the run; any other error is a call that failed.
func (f *follower) look(run context.Context) (*api.TaskEvent, error) {
	ctx, cancel := context.WithTimeout(run, callTimeout)
	defer cancel()
	last, err := f.latestAllocation(ctx)
	if err != nil {
		return nil, err
	}
	state := taskState(last)
	began, lost := !state.StartedAt.IsZero(), last.ClientStatus == api.AllocClientStatusLost
	wanted := last.DesiredStatus == api.AllocDesiredStatusRun && !lost
	if began {
		if err := f.attach(run, last); err != nil {
			return nil, err
		}
	}
	if end := nomad.Termination(state); end != nil {
		if !wanted { // Nomad may have placed a replacement, which has nothing left to do
			if err := f.stop(ctx); err != nil {
				f.say("%s: %v", f.name, err)
			}
		}
		return end, nil
	}
	if wanted && !hasEnded(last) {
		if began {
			f.waitingSince = time.Now()
		}
		return nil, f.checkWait(began)
	}
	job, withdrawn, err := f.current(ctx)
	switch ending := began && !hasEnded(last) && !lost; {
	case err != nil:
		return nil, err
	case ending && (f.withdrawnAt.IsZero() || time.Since(f.withdrawnAt) < stopWait):
		f.withdrawnAt, f.waitingSince = cmp.Or(f.withdrawnAt, time.Now()), time.Now()
		return nil, nil
	case withdrawn != "":
		return nil, failure(exitStopped, "%s was stopped: %s", f.name, withdrawn)
	case wanted && began:
		return nil, failure(exitStopped, "%s was stopped: %s", f.name, whyFailed(last))
	case wanted:
		err = f.refused(ctx, job, whyFailed(last))
	case began && f.spec.Stdin:
		return nil, f.inputSpent()
	case *job.Status == "dead":
		err = f.abandoned(ctx, last)
	default:
		err = f.sayMissing(ctx)
	}
	return nil, cmp.Or(err, f.checkWait(false))
}

// latestAllocation returns this run's newest allocation, or an empty one if there is none. It
// tells the attempt when that one's task has ended or is lost.
func (f *follower) latestAllocation(ctx context.Context) (*api.AllocationListStub, error) {
	allocs, _, err := f.nomad.Jobs().Allocations(f.name, true, f.query(ctx))
	last := &api.AllocationListStub{CreateIndex: f.index}
	lastBegun := last
	for _, a := range allocs {
		if a.CreateIndex > lastBegun.CreateIndex && !taskState(a).StartedAt.IsZero() {
			lastBegun = a
		}
		if a.CreateIndex > last.CreateIndex {
			last = a
		}
		switch {
		case f.attempt == nil || f.attempt.alloc != a.ID:
		case a.ClientStatus == api.AllocClientStatusLost:
			f.attempt.cancel()
		case hasEnded(a):
			f.attempt.taskEnded()
		}
	}
	if nomad.EndedByItself(taskState(lastBegun)) {
		last = lastBegun // a drain may have replaced it at the last moment
	}
	if err != nil || last.ID == "" || last.ID == f.verified {
		return last, err
	}
	// Another run may have taken the job's name, and this allocation may be that one's.
	full, _, err := f.nomad.Allocations().Info(last.ID, f.query(ctx))
	if err != nil || full.Job == nil || full.Job.Meta[runMeta] != f.runID {
		return &api.AllocationListStub{}, err
	}
	f.verified = last.ID
	return last, nil
}

// attach makes an allocation that has begun the run's attempt.
func (f *follower) attach(ctx context.Context, a *api.AllocationListStub) error {
	restarted := taskState(a).Restarts > 0
	switch old := f.attempt; {
	case restarted && f.spec.transfers():
		return failure(exitStopped, "%s was stopped: somebody restarted its task in Nomad", f.name)
	case old == nil:
		f.say("%s: runs on %s", f.name, a.NodeName)
	case old.alloc == a.ID:
		f.repeated = f.repeated || restarted
		return nil
	case f.spec.Stdin:
		return f.inputSpent()
	default:
		_ = old.finish() // the new attempt replaces whatever the old one failed to deliver
		f.repeated = f.repeated || old.wroteStdout
		f.say("%s: its host was lost or drained, it begins anew on %s", f.name, a.NodeName)
	}
	f.attempt, f.withdrawnAt = f.begin(ctx, a.ID), time.Time{}
	if hasEnded(a) {
		f.attempt.taskEnded()
	}
	return nil
}

func (f *follower) inputSpent() error {
	return failure(exitStopped, "%s was stopped: its host was lost or drained, and standard input can't be read twice", f.name)
}

func (f *follower) checkWait(began bool) error {
	if limit := f.spec.MaxWait; !began && limit > 0 && time.Since(f.waitingSince) > limit {
		return failure(exitTimeout, "%s was stopped: it didn't begin within --max-wait %v", f.name, limit)
	}
	return nil
}

// abandoned fails a run whose job Nomad takes to be over. It lists the allocations again, since
// a short one may have come and gone between the last list and the job's status.
func (f *follower) abandoned(ctx context.Context, last *api.AllocationListStub) error {
	if now, err := f.latestAllocation(ctx); err != nil || now.ID != last.ID {
		return err
	}
	return failure(exitStopped, "%s was stopped, and Nomad doesn't start it again: %s", f.name, cmp.Or(last.DesiredDescription, "it has no allocation"))
}

// sayMissing says why Nomad finds no host.
func (f *follower) sayMissing(ctx context.Context) error {
	evals, _, err := f.nomad.Jobs().Evaluations(f.name, f.query(ctx))
	for _, e := range evals {
		if why := nomad.Missing(e.FailedTGAllocs); why != "" && e.ModifyIndex >= f.index {
			f.say("%s waits for a host: %s", f.name, why)
			break
		}
	}
	return err
}

// refused handles a command that didn't begin. Where a deposit would help, it has Nomad try
// again from time to time.
func (f *follower) refused(ctx context.Context, job *api.Job, why string) error {
	switch {
	case lacksBudget(why):
		return failure(exitBudget, "%s can't begin: --budget is too small: %s", f.name, why)
	case !lacksFunds(why):
		return failure(exitCantBegin, "%s can't begin: %s", f.name, why)
	}
	f.say("%s waits: %s", f.name, why)
	if f.againAt.IsZero() {
		f.again = min(max(2*f.again, againMin), againMax)
		f.againAt = time.Now().Add(f.again)
	}
	if time.Now().Before(f.againAt) {
		return nil
	}
	f.againAt = time.Time{}
	// Nomad ignores a forced reschedule where a job allows no attempts, but it places a new version.
	job.Meta[retryMeta] = fmt.Sprint(*job.Version + 1)
	resp, _, err := f.nomad.Jobs().EnforceRegister(job, *job.JobModifyIndex, f.write(ctx))
	if err == nil {
		f.index = resp.JobModifyIndex
	}
	return err
}
