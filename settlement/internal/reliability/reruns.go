package reliability

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Reruns starts a detached run again whose host has restarted. Nomad replaces a run only if the host stays away
// long enough to count as lost; otherwise the run has failed, and its job allows no second attempt.
type Reruns struct {
	State *nomadstate.Mirror
	Nomad *nomad.Client
	Log   *slog.Logger
}

// Run is a duty of the leader.
func (r *Reruns) Run(ctx context.Context) {
	handled := map[string]bool{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookEvery):
		}
		handled = r.look(ctx, handled)
	}
}

// look returns the interrupted allocations that need nothing more.
func (r *Reruns) look(ctx context.Context, before map[string]bool) map[string]bool {
	handled := map[string]bool{}
	for _, a := range r.State.FailedRuns() {
		if !a.Interrupted || r.State.Job(a.Job()) == nil {
			continue
		}
		siblings := r.State.AllocationsOfJob(a.Job())
		replaced := slices.ContainsFunc(siblings, func(other *nomadstate.Allocation) bool { return other.CreateIndex > a.CreateIndex })
		if before[a.ID] || replaced || !nomad.MayRerun(len(siblings), a.ModifyTime) {
			handled[a.ID] = true
			continue
		}
		done, err := r.Nomad.RerunDetached(ctx, a.Job(), a.CreateIndex)
		if err != nil {
			r.Log.WarnContext(ctx, "can't start an interrupted run again", "job", a.JobID, "error", err)
		}
		handled[a.ID] = done
	}
	return handled
}
