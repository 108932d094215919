package runs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Runs that write the same volume take turns (rule R4). Each is submitted with a constraint that no host meets, so it
// holds no room and has no lease. It loses that constraint when no run ahead of it writes any of its volumes. A run gets
// all its volumes at once and keeps them until it has ended, so runs can't deadlock, and none starts during another's move.

// writtenVolumes returns the volumes that a run writes and that other runs may name too.
func writtenVolumes(meta map[string]string) (names []string) {
	mounts, _ := volume.ParseMounts(meta[volume.Meta]) // the host refuses what can't be read
	for _, m := range mounts {
		if m.Mode == volume.ReadWrite {
			names = append(names, m.Name)
		}
	}
	return names
}

func isQueued(job *api.JobListStub) bool { return job.Meta[runjudge.QueuedMeta] != "" }

func unqueue(job *api.Job) {
	delete(job.Meta, runjudge.QueuedMeta)
	job.Constraints = slices.DeleteFunc(job.Constraints, func(c *api.Constraint) bool { return c != nil && c.LTarget == runjudge.QueuedTarget })
}

// Enqueue makes a run that is about to be submitted wait for its volumes. A run that has its turn keeps it.
func (r *Records) Enqueue(ctx context.Context, job *api.Job) error {
	names := writtenVolumes(job.Meta)
	isPlainBatch := job.Type != nil && *job.Type == api.JobTypeBatch && job.Periodic == nil && job.ParameterizedJob == nil
	if len(names) == 0 || runID(job) == "" || !isPlainBatch {
		return nil
	}
	writers, err := r.writers(ctx, *job.Namespace)
	if err != nil {
		return err
	}
	unqueue(job)
	for _, w := range writers {
		if w.ID == *job.ID && w.Meta[nomad.RunMeta] == runID(job) && !isQueued(w) {
			return nil
		}
	}
	job.SetMeta(runjudge.QueuedMeta, strings.Join(names, ", "))
	job.Constraints = slices.Insert(job.Constraints, 0, api.NewConstraint(runjudge.QueuedTarget, "=", job.Meta[runjudge.QueuedMeta]))
	return nil
}

// writers returns the jobs of a namespace's runs that write volumes and aren't known to have ended, oldest first.
func (r *Records) writers(ctx context.Context, namespace string) ([]*api.JobListStub, error) {
	jobs, err := r.sync(ctx, namespace)
	if jobs == nil { // other errors are those of single records
		return nil, err
	}
	return r.keepWriters(jobs), nil
}

func (r *Records) keepWriters(jobs []*api.JobListStub) []*api.JobListStub {
	return slices.DeleteFunc(jobs, func(job *api.JobListStub) bool {
		seen, _ := r.lastSeen(nomad.JobID{Namespace: job.Namespace, ID: job.ID})
		isStopped := job.Stop && seen.index == job.ModifyIndex && !seen.hasLease // its host may never report the task's end
		return !isRun(job) || len(writtenVolumes(job.Meta)) == 0 || r.endOf(job) != nil || isStopped
	})
}

// detailInQueue adds to a queued run's detail the run that it waits for: a writer of one of its volumes, or else the first
// that waits for one. Every writer passes through the queue, so a run with none ahead of it gets no detail.
func detailInQueue(run *joulev1.Run, writers []*api.JobListStub) string {
	own := slices.IndexFunc(writers, func(job *api.JobListStub) bool { return job.ID == run.Name && job.Meta[nomad.RunMeta] == run.Id })
	if own < 0 {
		return run.Detail
	}
	names, ahead := writtenVolumes(writers[own].Meta), ""
	if run.Detail != runjudge.QueueReason(strings.Join(names, ", ")) {
		return run.Detail
	}
	for i, job := range writers {
		isAhead := !isQueued(job) || i < own && ahead == ""
		if isAhead && slices.ContainsFunc(writtenVolumes(job.Meta), func(name string) bool { return slices.Contains(names, name) }) {
			ahead = job.ID
		}
	}
	if ahead == "" || !isQueued(writers[own]) {
		return ""
	}
	return run.Detail + fmt.Sprintf(". It waits for %s, which keeps its turn even without a host: see `joule runs %[1]s`, or end it with `joule stop %[1]s`", ahead)
}

// nextWriters returns the queued runs whose turn has come. A list of jobs that has a run also has every run ahead of it,
// so servers that decide at the same time never choose two writers of one volume.
func nextWriters(writers []*api.JobListStub) (next []*api.JobListStub) {
	var taken []string
	for _, job := range writers {
		if !isQueued(job) {
			taken = append(taken, writtenVolumes(job.Meta)...)
		}
	}
	for _, job := range writers {
		if !isQueued(job) || job.Stop {
			continue
		}
		names := writtenVolumes(job.Meta)
		if !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(taken, name) }) {
			next = append(next, job)
		}
		taken = append(taken, names...)
	}
	return next
}

// advance brings a namespace's records up to date, which resubmits the runs that can go on, and starts the next writers.
func (r *Records) advance(ctx context.Context, namespace string) error {
	writers, err := r.writers(ctx, namespace)
	for _, next := range nextWriters(writers) {
		err = errors.Join(err, r.release(ctx, next))
	}
	return err
}

// release lets Nomad place a queued run, unless its job has changed since it was listed.
func (r *Records) release(ctx context.Context, listed *api.JobListStub) error {
	job, _, err := r.nomad.Jobs().Info(listed.ID, query(ctx, listed.Namespace))
	if err != nil {
		return err
	}
	unqueue(job)
	return r.register(ctx, job, listed.JobModifyIndex)
}

// register submits a job's changed metadata and constraints. It does nothing if somebody else, such as another server,
// has changed the job first.
func (r *Records) register(ctx context.Context, job *api.Job, index uint64) error {
	var fields map[string]json.RawMessage // keeps those of a newer Nomad
	if _, err := r.nomad.Raw().Query("/v1/job/"+url.PathEscape(*job.ID), &fields, query(ctx, *job.Namespace)); err != nil {
		return err
	}
	fields["Meta"], _ = json.Marshal(job.Meta) // strings can't fail
	fields["Constraints"], _ = json.Marshal(job.Constraints)
	request := map[string]any{"Job": fields, "EnforceIndex": true, "JobModifyIndex": index}
	_, err := r.nomad.Raw().Write("/v1/jobs", request, &api.JobRegisterResponse{}, write(ctx, *job.Namespace))
	if err != nil && strings.Contains(err.Error(), api.RegisterEnforceIndexErrPrefix) {
		return nil
	}
	return err
}

// Follow advances the namespaces in which a run is queued, or a run's job has just died. Every server calls it,
// because the leader may be of a release that has no queue.
func (r *Records) Follow(ctx context.Context, state *nomadstate.Mirror) {
	var live map[nomad.JobID]bool
	const queuesEvery = 5 // rounds
	for round := 0; ; round++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(followEvery):
		}
		live = r.look(ctx, state, live, round%queuesEvery == 0)
	}
}

// look returns the runs whose jobs are live. Without allQueues, it advances only the namespaces that have changed.
func (r *Records) look(ctx context.Context, state *nomadstate.Mirror, wasLive map[nomad.JobID]bool, allQueues bool) map[nomad.JobID]bool {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	live, due := map[nomad.JobID]bool{}, map[string]bool{}
	for _, job := range state.Jobs(api.AllNamespacesNamespace) {
		if job.Type != api.JobTypeBatch || !job.IsLive() && !wasLive[job.JobID] {
			continue
		}
		spec, err := state.Spec(ctx, job)
		if err != nil || !spec.IsRun { // `joule status` reports an unreachable Nomad
			continue
		}
		live[job.JobID] = job.IsLive()
		if spec.IsQueued && (allQueues || !wasLive[job.JobID]) || !job.IsLive() {
			due[job.Namespace] = true
		}
	}
	for namespace := range due {
		if err := r.advance(ctx, namespace); err != nil && ctx.Err() == nil {
			r.log.WarnContext(ctx, "can't start the runs that wait", "namespace", namespace, "error", err)
		}
	}
	return live
}
