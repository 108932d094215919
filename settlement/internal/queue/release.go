package queue

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/turns"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// lookEvery is the longest time between two looks. Prices, quarantines and pauses change without an event.
	lookEvery = time.Second
	// A look that starts nothing is followed by a pause of restFactor times its duration, and of at least restMin.
	restFactor, restMin = 4, 20 * time.Millisecond
	// skipFor is how long a run that Nomad has refused is left out, so that it holds nobody up.
	skipFor = 30 * time.Second
	// resumesWithin outlasts the time in which a run's dead job is submitted again.
	resumesWithin = 2 * time.Minute
	roundTimeout  = time.Minute
)

// releaser is the state of the queue while this server leads.
type releaser struct {
	*Queue
	refused map[uint64]time.Time // by the index of the job's definition
	began   time.Time            // when this server became the leader
	ended   map[string]bool      // the last allocations of runs that have ended
}

// Run is a duty of the leader. It releases the held runs whose turn has come.
func (q *Queue) Run(ctx context.Context) {
	r := &releaser{Queue: q, refused: map[uint64]time.Time{}, began: time.Now()}
	defer r.remember(nil)
	for ctx.Err() == nil {
		// The channel is taken before the look. A change during the look would otherwise go unnoticed until the next
		// timeout.
		changed, began := q.State.Changed(), time.Now()
		released, err := r.releaseNext(ctx)
		if err != nil {
			q.Log.DebugContext(ctx, "can't look at the runs that wait", "error", err) // `joule status` reports Nomad's state
		}
		if released {
			continue
		}
		sleep.For(ctx, min(max(restFactor*time.Since(began), restMin), lookEvery))
		select {
		case <-changed:
		case <-time.After(lookEvery):
		case <-ctx.Done():
		}
	}
}

// releaseNext asks Nomad only once the mirror shows a run that may start. It then decides again with a current view, in which
// the last release counts.
func (r *releaser) releaseNext(ctx context.Context) (released bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	if err := r.State.SyncIfOlder(ctx, lookEvery); err != nil {
		return false, err
	}
	next, err := r.choose(ctx, false)
	if next == nil {
		return false, err
	}
	if err := r.Managed(ctx); err != nil {
		return false, err
	}
	// An old view can show room or quota that another run has taken. A second run would be released for it, and Nomad, which
	// knows no turns, would decide between the two.
	if err := r.State.Sync(ctx); err != nil {
		return false, err
	}
	next, err = r.choose(ctx, true)
	if next == nil {
		return false, err
	}
	// The index names the definition that was judged. If the customer has replaced it, the release fails, since the new one
	// may ask for more.
	err = r.Market.Release(ctx, next.job, next.index, next.barred)
	if err == nil {
		r.mu.Lock()
		r.lastHadGPUs = next.hasGPUs
		r.mu.Unlock()
		return true, r.State.Sync(ctx)
	}
	r.refused[next.index] = time.Now()
	if !errors.Is(err, market.ErrChanged) {
		r.Log.WarnContext(ctx, "can't start a run whose turn has come", "namespace", next.job.Namespace, "job", next.job.ID, "error", err)
	}
	return false, nil
}

type release struct {
	job     nomad.JobID
	index   uint64
	barred  []string
	hasGPUs bool
}

// remember keeps hosts for the next order.
func (r *releaser) remember(kept map[nomad.JobID]turns.Kept) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kept = kept
}

// choose returns nil if no run may start. Only with isFinal does it ask for the runs between two attempts.
func (r *releaser) choose(ctx context.Context, isFinal bool) (*release, error) {
	v, err := r.gather(ctx)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(r.refused, func(_ uint64, at time.Time) bool { return time.Since(at) > skipFor })
	maps.DeleteFunc(v.waiting, func(_ nomad.JobID, w *waiter) bool { return !r.refused[w.spec.Index].IsZero() })
	if !v.hasHeld() {
		r.remember(nil) // a later run may have the same name
		return nil, nil
	}
	if isFinal {
		if err := r.addResuming(ctx, v); err != nil {
			return nil, err
		}
	}
	result, err := r.order(v)
	if err != nil {
		return nil, err
	}
	r.remember(result.Kept)
	next := result.Next
	if next == nil {
		return nil, nil
	}
	return &release{job: next.JobID, index: v.waiting[next.JobID].spec.Index, barred: result.Barred, hasGPUs: next.Demand.GPUs > 0}, nil
}

func (v *view) hasHeld() bool {
	for _, w := range v.waiting {
		if w.stage == turns.Queued {
			return true
		}
	}
	return false
}

// mayResume reports whether a run whose task ended at some time can still be submitted again. That needs a leader, so an
// outage doesn't count. Otherwise the next run would take the quota, and both would run together.
func (r *releaser) mayResume(ended time.Time) bool {
	return min(time.Since(ended), time.Since(r.began)) <= resumesWithin
}

// addResuming counts the runs whose dead jobs are about to be submitted again. Their part of the quota must stay theirs.
func (r *releaser) addResuming(ctx context.Context, v *view) error {
	if err := r.sumTeams(v); err != nil {
		return err
	}
	ended := map[string]bool{}
	for _, job := range v.dead {
		id := job.JobID
		if v.teams[id.Namespace].Quota == nil {
			continue
		}
		allocs := r.State.AllocationsOfJob(id)
		if len(allocs) == 0 {
			continue
		}
		last := slices.MaxFunc(allocs, func(a, b *nomadstate.Allocation) int { return a.CreateTime.Compare(b.CreateTime) })
		if !r.mayResume(last.ModifyTime) {
			continue
		}
		spec, err := r.State.Spec(ctx, job)
		if err != nil {
			return err
		}
		hasEnded := r.ended[last.ID] || !spec.IsRun
		if !hasEnded {
			hasEnded, err = r.Records.HasEnded(ctx, id)
			if err != nil {
				return err
			}
		}
		ended[last.ID] = hasEnded
		if !hasEnded {
			v.used[id] = spec.Demand
		}
	}
	r.ended = ended
	return nil
}
