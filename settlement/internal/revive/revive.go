// Package revive is the leader's duty of comparing what customers' services should run with what they do run (rule D4).
//
// Nomad evaluates a job only at events. It ignores a task that fails at the moment when its deployment succeeds, and
// the tasks of a deployment that has failed. No later event may come, and the service then stays dead.
package revive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// lookEvery is the time between two looks. A job is revived only if two looks in a row find it short of tasks.
	lookEvery = 5 * time.Second
	// Each attempt doubles the wait before a job's next one, up to waitMax.
	waitMax = 5 * time.Minute
	// forgetAfter is how long a job must need no help for its wait to be reset.
	forgetAfter = 30 * time.Minute
	// roundTimeout bounds the calls of one look. The next look continues with the jobs that are left.
	roundTimeout = time.Minute
)

// View is the part of nomadstate.Mirror that a Reviver reads.
type View interface {
	SyncIfOlder(ctx context.Context, age time.Duration) error
	Jobs(namespace string) []*nomadstate.Job
	Spec(ctx context.Context, job *nomadstate.Job) (*nomadstate.Spec, error)
	HoldingRoom(namespace string) []*nomadstate.Allocation
	HasEvaluation(job nomad.JobID, statuses ...string) bool
}

// Reviver has Nomad replace the tasks that it has overlooked. A job that has all its tasks costs no call to Nomad.
type Reviver struct {
	View       View
	Nomad      *api.Client
	IsCustomer func(namespace string) bool
	Log        *slog.Logger

	looks int
	short map[nomad.JobID]*shortage
}

// shortage is the history of a job that was found short of tasks.
type shortage struct {
	look int       // the last one that found it so
	next time.Time // no attempt before
	wait time.Duration
}

// Run revives jobs until ctx ends.
func (r *Reviver) Run(ctx context.Context) {
	r.short = map[nomad.JobID]*shortage{}
	for sleep.For(ctx, lookEvery) {
		if err := r.look(ctx); err != nil {
			r.Log.DebugContext(ctx, "can't look for services that lack tasks", "error", err) // `joule status` reports Nomad's state
		}
	}
}

func (r *Reviver) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	r.looks++
	if err := r.View.SyncIfOlder(ctx, lookEvery); err != nil {
		return err
	}
	tasks := map[nomad.JobID]int64{}
	for _, a := range r.View.HoldingRoom(api.AllNamespacesNamespace) {
		if !a.Stopping() {
			tasks[a.Job()] += a.Reserved().Tasks
		}
	}
	var errs []error
	for _, job := range r.View.Jobs(api.AllNamespacesNamespace) {
		// Nomad is at work on a job that waits for room, or for the delay of its reschedule block.
		if job.Type != api.JobTypeService || r.View.HasEvaluation(job.JobID, api.EvalStatusPending, api.EvalStatusBlocked) {
			continue
		}
		spec, err := r.View.Spec(ctx, job)
		if err != nil {
			errs = append(errs, err)
		} else if tasks[job.JobID] < spec.Demand.Tasks && r.IsCustomer(job.Namespace) {
			r.noteShortage(ctx, job.JobID, spec)
		}
	}
	maps.DeleteFunc(r.short, func(_ nomad.JobID, s *shortage) bool { return r.looks-s.look > int(forgetAfter/lookEvery) })
	return errors.Join(errs...)
}

// noteShortage revives a job if an attempt is due.
func (r *Reviver) noteShortage(ctx context.Context, id nomad.JobID, spec *nomadstate.Spec) {
	s := r.short[id]
	if s == nil {
		r.short[id] = &shortage{look: r.looks, wait: lookEvery}
		return
	}
	// One look can fall between a task's end and Nomad's own evaluation. Acting on it would interfere with a replacement
	// that is already under way.
	lasts := s.look == r.looks-1
	s.look = r.looks
	if !lasts || time.Now().Before(s.next) || ctx.Err() != nil {
		return
	}
	s.wait = min(2*s.wait, waitMax)
	s.next = time.Now().Add(s.wait)
	if err := r.revive(ctx, id, spec); err != nil {
		r.Log.WarnContext(ctx, "can't have the missing tasks of a service replaced", "namespace", id.Namespace, "job", id.ID, "error", err)
	}
}

func (r *Reviver) revive(ctx context.Context, id nomad.JobID, spec *nomadstate.Spec) error {
	query := (&api.QueryOptions{Namespace: id.Namespace}).WithContext(ctx)
	write := (&api.WriteOptions{Namespace: id.Namespace}).WithContext(ctx)
	job, _, err := r.Nomad.Jobs().Info(id.ID, query)
	if err != nil {
		return fmt.Errorf("read the job: %w", err)
	}
	if *job.Stop || !slices.ContainsFunc(job.TaskGroups, isAlwaysReplaced) {
		return nil
	}
	deployment, _, err := r.Nomad.Jobs().LatestDeployment(id.ID, query)
	if err != nil {
		return fmt.Errorf("read its deployment: %w", err)
	}
	hasFailed := deployment != nil && deployment.JobVersion == *job.Version && deployment.Status == api.DeploymentStatusFailed
	isScaled := slices.ContainsFunc(spec.Services, func(g nomad.Group) bool { return g.Serves != nil && g.Serves.Scaling != nil })
	if hasFailed && job.Meta["joule_app"] == "" && !isScaled {
		return nil // its customer has begun that deployment, and expects Nomad to halt it
	}
	r.Log.InfoContext(ctx, "a service lacks tasks that nothing would replace: Nomad looks at it again", "namespace", id.Namespace, "job", id.ID)
	if !hasFailed {
		_, _, err = r.Nomad.Jobs().EvaluateWithOpts(id.ID, api.EvalOptions{}, write)
		return err
	}
	// Only a new version gets past a failed deployment, and any count makes one.
	group := job.TaskGroups[0]
	_, _, err = r.Nomad.Jobs().Scale(id.ID, *group.Name, group.Count, "its tasks failed, and are started again", false, nil, write)
	return err
}

// isAlwaysReplaced reports whether a group's reschedule block never gives up, which is the default.
func isAlwaysReplaced(group *api.TaskGroup) bool {
	policy := group.ReschedulePolicy
	return policy != nil && policy.Unlimited != nil && *policy.Unlimited
}
