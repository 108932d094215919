// Package queue makes runs take turns on scarce hosts (rule R8). A run that can't start at once is submitted with an empty
// shortlist. The leader releases such runs one at a time, in the order of package turns, and Nomad then places them.
//
// The queue is read from Nomad's jobs, so a new leader goes on where the last one was. It only forgets the kept hosts, and
// which kind of run started last.
package queue

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/turns"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// runPriority lets Nomad serve an app, which has 50, before a run. Nomad preempts only jobs that are 10 or more below.
const runPriority = 45

// Records knows how runs have ended.
type Records interface {
	HasEnded(ctx context.Context, job nomad.JobID) (bool, error)
}

// Ledger is this server's replica.
type Ledger interface {
	ReadHere(fn func(*ledger.Ledger)) error
}

// Queue is safe for concurrent use.
type Queue struct {
	State   *nomadstate.Mirror
	Market  *market.Market
	Records Records
	Ledger  Ledger
	QuotaOf func(customer string) admission.Quota
	// Managed returns nil if this server may change customers' jobs.
	Managed func(context.Context) error
	// IsUnderstood reports whether every server would release a held run as leader. Until then no run is held, because it
	// would wait for as long as an older server leads.
	IsUnderstood func() bool
	Log          *slog.Logger

	mu          sync.Mutex
	kept        map[nomad.JobID]turns.Kept // only the leader has any
	lastHadGPUs bool

	explained explanations
}

// stored returns the definition that Nomad has under a job's name. It is empty if there is none.
func (q *Queue) stored(ctx context.Context, job *api.Job) (*nomadstate.Spec, error) {
	return q.State.Spec(ctx, q.State.Job(nomad.JobID{Namespace: *job.Namespace, ID: *job.ID}))
}

// IsNewRun reports whether a job is a run that has yet to get its turn. A run keeps its turn when it is submitted again
// after a lost host or a failed start, unless it asks for more.
func (q *Queue) IsNewRun(ctx context.Context, job *api.Job) (bool, error) {
	run := nomadstate.WaitingOf(job)
	if run == nil || run.Try == "" || !q.IsUnderstood() {
		return false, nil
	}
	old, err := q.stored(ctx, job)
	if err != nil {
		return false, err
	}
	hasTurn := old.Waiting != nil && old.Waiting.Try == run.Try && !old.IsHeld() && admission.Demand(job).Within(old.Demand)
	return !hasTurn, nil
}

// Submit notes who submits a run and when, and holds a new run that can't start at once. It leaves other jobs alone.
// warning says why no host can take the run, if that is so.
func (q *Queue) Submit(ctx context.Context, job *api.Job, submitter string, isNewRun bool) (isHeld bool, warning string, _ error) {
	if job.Meta[nomad.RunMeta] == "" {
		return false, "", nil
	}
	if err := q.stamp(ctx, job, submitter); err != nil || !isNewRun {
		return false, "", err
	}
	if nomadstate.WaitingOf(job) == nil { // the constraint for its volumes was one too many
		return false, "", &admission.Refusal{Field: "constraint", Why: "the run has too many constraints to wait for its turn"}
	}
	passes, warning, err := q.passes(ctx, job)
	if !passes {
		market.Hold(job)
	}
	return !passes, warning, err
}

// stamp overwrites what the customer may have written. Another version of the same try keeps its age.
// A customer could otherwise pass the queue with an earlier time or a higher priority.
func (q *Queue) stamp(ctx context.Context, job *api.Job, submitter string) error {
	old, err := q.stored(ctx, job)
	if err != nil {
		return err
	}
	run, submitted := nomadstate.WaitingOf(job), time.Now()
	if run == nil || run.Try == "" { // it takes no turns, and a new time would make Nomad run it again
		job.SetMeta(runjudge.SubmitterMeta, submitter)
		return nil
	}
	if old.Waiting != nil && old.Waiting.Try == run.Try {
		submitter, submitted = old.Waiting.Submitter, old.Waiting.Submitted
	}
	job.SetMeta(runjudge.SubmitterMeta, submitter)
	job.SetMeta(runjudge.SubmittedMeta, fmt.Sprint(submitted.UnixNano()))
	if job.Priority == nil || *job.Priority > runPriority {
		job.Priority = new(runPriority)
	}
	return nil
}

// passes reports whether a new run needn't wait for the leader, because it takes nothing from another job.
func (q *Queue) passes(ctx context.Context, job *api.Job) (passes bool, warning string, _ error) {
	_, quota, err := q.customerOf(*job.Namespace)
	if err != nil {
		return false, "", err
	}
	v, err := q.gather(ctx)
	if err != nil {
		return false, "", err
	}
	id := nomad.JobID{Namespace: *job.Namespace, ID: *job.ID}
	spec := &nomadstate.Spec{Demand: admission.Demand(job), Images: nomadstate.ImagesOf(job), IsRun: true,
		IsQueued: job.Meta[runjudge.QueuedMeta] != "", Waiting: nomadstate.WaitingOf(job)}
	// Any server takes submissions, and two could each see room for one more run in a quota. So only the leader starts the
	// runs of a customer who waits for a quota.
	mayPass := !quota.Waits && !spec.IsQueued
	if len(v.waiting) == 0 {
		hasRoom, err := q.Market.HasRoom(ctx, job)
		if hasRoom || err != nil {
			return mayPass, "", err
		}
	}
	v.waiting[id] = &waiter{spec: spec, stage: turns.Queued}
	result, err := q.order(v)
	if err != nil {
		return false, "", err
	}
	if why := v.prospects[spec.Waiting.Shape].WhyNone; why != "" {
		warning = "No host can take the run, so it waits until one can: " + why
	}
	own := result.Turns[slices.IndexFunc(result.Turns, func(t *turns.Turn) bool { return t.JobID == id })]
	othersWait := slices.ContainsFunc(result.Turns, func(t *turns.Turn) bool { return t.Wait == turns.ForRoom })
	isAlone := result.Next == own && len(result.Barred) == 0 && !othersWait
	return mayPass && (isAlone || v.isHopeless(own)), warning, nil
}

// WouldPass reports whether held runs get the room that a run of an unreachable host could use. That run then never sees
// free room, although it would be the first to get some once it is given up.
func (q *Queue) WouldPass(ctx context.Context, lost *nomadstate.Allocation) (bool, error) {
	v, err := q.gather(ctx)
	if err != nil || !v.hasHeld() {
		return false, err
	}
	spec, err := q.State.Spec(ctx, q.State.Job(lost.Job()))
	if err != nil || spec.Waiting == nil {
		return false, err
	}
	v.hosts = slices.DeleteFunc(slices.Clone(v.hosts), func(node *nomad.Node) bool { return node.ID == lost.NodeID })
	own, err := q.Market.Prospects(lost.Job(), spec, v.hosts)
	if err != nil {
		return false, err
	}
	result, err := q.order(v)
	if err != nil {
		return false, err
	}
	suitsBoth := func(host int) bool { return own.Hosts[v.hosts[host].Host] }
	return slices.ContainsFunc(result.Turns, func(t *turns.Turn) bool {
		return t.Wait != turns.ForVolume && slices.ContainsFunc(t.Suits, suitsBoth)
	}), nil
}

// customerOf returns the name and the quota of a namespace's customer. The name is "" if it has none.
func (q *Queue) customerOf(namespace string) (name string, _ admission.Quota, _ error) {
	err := q.Ledger.ReadHere(func(l *ledger.Ledger) {
		customer, _ := l.CustomerOfNamespace(namespace)
		name = customer.Name
	})
	return name, q.QuotaOf(name), err
}
