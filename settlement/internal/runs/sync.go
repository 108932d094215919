package runs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/runjudge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// recheckAfter is how soon a dead job's record is refreshed again, while it isn't settled.
	recheckAfter = time.Second
	conflictsMax = 3
)

// seenJob says how a job was when its records were last refreshed.
type seenJob struct {
	index, summaryIndex uint64
	recheckAt           time.Time // zero: only when the job changes
	outcome
}

// outcome is what a refresh has found.
type outcome struct {
	settled  bool            // all runs of the name are
	end      *nomad.EndedRun // of the run that has the job; nil: it hasn't ended
	hasLease bool            // one of the runs has an open one
}

func isRun(job *api.JobListStub) bool { return job.Meta[nomad.RunMeta] != "" && job.ParentID == "" }

// endOf returns the end of the run of a job that sync has returned, or nil.
func (r *Records) endOf(job *api.JobListStub) *nomad.EndedRun {
	seen, _ := r.lastSeen(nomad.JobID{Namespace: job.Namespace, ID: job.ID})
	if seen.index != job.ModifyIndex {
		return nil
	}
	return seen.end
}

func (r *Records) lastSeen(job nomad.JobID) (seenJob, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	seen, found := r.seen[job.Namespace][job.ID]
	return seen, found
}

// sync refreshes the records of the runs that have changed in Nomad, in one namespace or with "*" in all. It returns
// Nomad's batch jobs. One job's error doesn't hold the others up.
func (r *Records) sync(ctx context.Context, namespace string) ([]*api.JobListStub, error) {
	gone := r.knownJobs(namespace)
	q := query(ctx, namespace)
	q.Filter = `Type == "batch"`
	jobs, _, err := r.nomad.Jobs().ListOptions(&api.JobListOptions{Fields: &api.JobListFields{Meta: true}}, q)
	if err != nil {
		return nil, nomadError(err)
	}
	slices.SortFunc(jobs, func(a, b *api.JobListStub) int { return cmp.Compare(a.JobModifyIndex, b.JobModifyIndex) }) // records are listed in this order
	var firstErr error
	for _, stub := range jobs {
		if isRun(stub) && ctx.Err() == nil {
			delete(gone, nomad.JobID{Namespace: stub.Namespace, ID: stub.ID})
			err := r.syncJob(ctx, stub)
			firstErr = cmp.Or(firstErr, err)
		}
	}
	if ctx.Err() != nil {
		return nil, nomadError(ctx.Err())
	}
	for job := range gone {
		err := r.syncRemovedJob(ctx, job)
		firstErr = cmp.Or(firstErr, err)
	}
	return jobs, firstErr
}

func (r *Records) knownJobs(namespace string) map[nomad.JobID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	namespaces := []string{namespace}
	if namespace == api.AllNamespacesNamespace {
		namespaces = slices.Collect(maps.Keys(r.seen))
	}
	known := map[nomad.JobID]bool{}
	for _, namespace := range namespaces {
		for name := range r.seen[namespace] {
			known[nomad.JobID{Namespace: namespace, ID: name}] = true
		}
	}
	return known
}

func (r *Records) syncJob(ctx context.Context, stub *api.JobListStub) error {
	job := nomad.JobID{Namespace: stub.Namespace, ID: stub.ID}
	now := seenJob{index: stub.ModifyIndex}
	if stub.JobSummary != nil {
		now.summaryIndex = stub.JobSummary.ModifyIndex
	}
	before, _ := r.lastSeen(job)
	isDue := !before.recheckAt.IsZero() && time.Now().After(before.recheckAt)
	if before.index == now.index && before.summaryIndex == now.summaryIndex && !isDue {
		return nil
	}
	found, err := r.refresh(ctx, job, nil)
	if err != nil {
		return err
	}
	now.outcome = found
	if !found.settled && stub.Status == "dead" {
		now.recheckAt = time.Now().Add(recheckAfter)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen[job.Namespace] == nil {
		r.seen[job.Namespace] = map[string]seenJob{}
	}
	r.seen[job.Namespace][job.ID] = now
	return nil
}

func (r *Records) syncRemovedJob(ctx context.Context, job nomad.JobID) error {
	found, err := r.refresh(ctx, job, nil)
	if err != nil || !found.settled {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.seen[job.Namespace], job.ID)
	return nil
}

// refresh brings the records of all runs of one name up to date, and resubmits a detached run that can go on.
// report may be nil.
func (r *Records) refresh(ctx context.Context, job nomad.JobID, report *Report) (outcome, error) {
	for range conflictsMax {
		found, err := r.refreshOnce(ctx, job, report)
		if !errors.Is(err, errConflict) {
			return found, err
		}
	}
	if report != nil {
		return outcome{}, nomadError(errConflict)
	}
	return outcome{hasLease: true}, nil // the other server keeps it current
}

func (r *Records) refreshOnce(ctx context.Context, job nomad.JobID, report *Report) (result outcome, _ error) {
	stored, err := r.recordsOf(ctx, job) // before Nomad's state, so that older state can't replace a newer record
	if err != nil {
		return outcome{}, err
	}
	found, err := r.observe(ctx, job, stored)
	if err != nil {
		return outcome{}, err
	}
	result.settled = true
	for _, o := range found {
		old := cmp.Or(stored[o.id], &record{run: &joulev1.Run{Id: o.id, Name: job.ID}})
		next := &record{run: proto.CloneOf(old.run), packedJob: old.packedJob, isDetached: old.isDetached, index: old.index}
		o.report = report
		if err := r.judge(ctx, job.Namespace, next, o); err != nil {
			return outcome{}, err
		}
		result.hasLease = result.hasLease || o.hasLease
		result.settled = result.settled && next.settled
		if o.job != nil && next.run.HasEnded() {
			result.end = new(nomad.EndedRun(runjudge.EndingOf(next.run)))
		}
		if proto.Equal(old.run, next.run) && old.settled == next.settled {
			continue
		}
		if o.spec != nil {
			next.packedJob = packJob(o.spec)
			next.isDetached = o.spec.Meta[nomad.DetachedMeta] != ""
		}
		if err := r.store.put(ctx, job.Namespace, next); err != nil {
			return outcome{}, err
		}
	}
	return result, nil
}

// judge updates a record, and resubmits its run if that can go on. If Nomad forbids that, the run ends.
func (r *Records) judge(ctx context.Context, namespace string, rec *record, o *observation) error {
	before, resubmit := proto.CloneOf(rec.run), false
	err := r.ledger.Read(ctx, func(l *ledger.Ledger) error {
		rec.settled, resubmit = update(l, namespace, rec.run, o, time.Now())
		return nil
	})
	if err != nil || !resubmit {
		return err
	}
	err = r.resubmit(ctx, o)
	if err != nil {
		r.log.WarnContext(ctx, "can't start an interrupted run again", "job", *o.job.ID, "error", err)
	}
	if statusOf(err) != http.StatusForbidden {
		return nil
	}
	rec.run, o.isRefused = before, true
	return r.judge(ctx, namespace, rec, o)
}

// resubmit makes Nomad place a dead job again, once for each allocation. After a failure, the next refresh tries again.
func (r *Records) resubmit(ctx context.Context, o *observation) error {
	const rerunMeta = "joule_rerun" // Nomad only runs a new version of a batch job again
	after := fmt.Sprint(o.allocs[len(o.allocs)-1].CreateIndex)
	if o.job.Meta[rerunMeta] == after {
		return nil
	}
	o.job.SetMeta(rerunMeta, after)
	return r.register(ctx, o.job, *o.job.JobModifyIndex)
}

// recordsOf returns a name's records by their runs' IDs.
func (r *Records) recordsOf(ctx context.Context, job nomad.JobID) (map[string]*record, error) {
	entries, err := r.store.list(ctx, job.Namespace, jobPath(job.ID))
	if err != nil {
		return nil, err
	}
	stored := map[string]*record{}
	for _, entry := range entries {
		rec, err := r.store.get(ctx, entry)
		if err != nil {
			return nil, err
		}
		if rec != nil && rec.run.Name == job.ID {
			stored[rec.run.Id] = rec
		}
	}
	return stored, nil
}

// observation is what Nomad has of one run.
type observation struct {
	id        string
	job       *api.Job // nil: it was removed, or another run has taken its name
	spec      *api.Job // job, or else the job of one of its allocations; nil: it isn't known
	allocs    []allocation
	unplaced  string  // why it finds no host
	hasLease  bool    // an open one; update sets it
	isRefused bool    // Nomad forbids this server to submit the job again
	report    *Report // that has just arrived; may be nil
}

type allocation struct {
	*api.AllocationListStub
	job *api.Job // that it was placed for; nil: its run's record has it already
}

// observe returns the runs of a name that Nomad has, or whose records aren't settled, oldest first.
func (r *Records) observe(ctx context.Context, id nomad.JobID, stored map[string]*record) (found []*observation, _ error) {
	of := func(runID string) *observation {
		i := slices.IndexFunc(found, func(o *observation) bool { return o.id == runID })
		if i < 0 {
			i, found = len(found), append(found, &observation{id: runID})
		}
		return found[i]
	}
	runOfAlloc := map[string]string{}
	for runID, rec := range stored {
		if !rec.settled {
			of(runID)
		}
		for _, attempt := range rec.run.Attempts {
			runOfAlloc[attempt.AllocId] = runID
		}
	}
	// The job is read first. If it is dead, its allocations have ended by the time that they are read.
	job, _, err := r.nomad.Jobs().Info(id.ID, query(ctx, id.Namespace))
	if err != nil && statusOf(err) != http.StatusNotFound {
		return nil, nomadError(err)
	}
	stubs, _, err := r.nomad.Jobs().Allocations(id.ID, true, query(ctx, id.Namespace))
	if err != nil {
		return nil, nomadError(err)
	}
	slices.SortFunc(stubs, func(a, b *api.AllocationListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	for _, stub := range stubs[max(len(stubs)-attemptsMax, 0):] {
		if runID, known := runOfAlloc[stub.ID]; known {
			of(runID).allocs = append(of(runID).allocs, allocation{stub, nil})
			continue
		}
		whole, _, err := r.nomad.Allocations().Info(stub.ID, query(ctx, id.Namespace))
		if err != nil && statusOf(err) != http.StatusNotFound {
			return nil, nomadError(err)
		}
		if err == nil && runID(whole.Job) != "" {
			o := of(runID(whole.Job))
			o.spec, o.allocs = whole.Job, append(o.allocs, allocation{stub, whole.Job})
		}
	}
	if runID(job) != "" {
		o := of(runID(job))
		o.job, o.spec, o.unplaced = job, job, r.whyUnplaced(ctx, id, job)
	}
	return found, nil
}

// runID returns "" for a job that isn't a run.
func runID(job *api.Job) string {
	const idBytesMax = 64
	if job == nil || len(job.Meta[nomad.RunMeta]) > idBytesMax {
		return ""
	}
	return job.Meta[nomad.RunMeta]
}

func (r *Records) whyUnplaced(ctx context.Context, id nomad.JobID, job *api.Job) string {
	if *job.Status != "pending" {
		return ""
	}
	if why := runjudge.QueueReason(job.Meta[runjudge.QueuedMeta]); why != "" {
		return why
	}
	if runjudge.IsHeld(job) {
		return runjudge.HeldReason
	}
	evaluations, _, _ := r.nomad.Jobs().Evaluations(id.ID, query(ctx, id.Namespace)) // the record can do without a reason
	for _, e := range evaluations {
		if why := nomad.Missing(e.FailedTGAllocs); why != "" && e.ModifyIndex >= *job.JobModifyIndex {
			advice := runjudge.CapAdvice(e.FailedTGAllocs)
			return cut(why, detailBytesMax-len(advice)) + advice
		}
	}
	return ""
}
