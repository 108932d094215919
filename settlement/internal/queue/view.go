package queue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/turns"
	"github.com/joulecloud/joule/settlement/nomad"
)

// shapesMax bounds the rankings that one customer's waiting jobs can cause. Its runs of further shapes wait behind the older ones.
const shapesMax = 100

// view is what the mirror says of the queue at one moment.
type view struct {
	waiting map[nomad.JobID]*waiter
	used    map[nomad.JobID]admission.Room
	dead    []*nomadstate.Job // batch jobs, some of which may be runs between two attempts
	hosts   []*nomad.Node

	// order sets these.
	teams     map[string]turns.Team
	prospects map[string]market.Prospects // by shape
}

type waiter struct {
	spec  *nomadstate.Spec
	stage turns.Stage
}

// gather reads the jobs before the allocations, so that a job which is placed meanwhile counts twice rather than not at all.
// Counting it twice only delays a run, but missing it would let its customer exceed the quota.
func (q *Queue) gather(ctx context.Context) (*view, error) {
	v := &view{waiting: map[nomad.JobID]*waiter{}, used: map[nomad.JobID]admission.Room{}}
	wanted := map[nomad.JobID]admission.Room{}
	for _, job := range q.State.Jobs(api.AllNamespacesNamespace) {
		isBatch, isUnplaced := job.Type == api.JobTypeBatch, q.State.HasEvaluation(job.JobID, api.EvalStatusPending, api.EvalStatusBlocked)
		if isBatch && !job.IsLive() {
			v.dead = append(v.dead, job)
		}
		if !isUnplaced && (!isBatch || !job.IsLive()) { // its definition could cost a call to Nomad
			continue
		}
		spec, err := q.State.Spec(ctx, job)
		if err != nil {
			return nil, err
		}
		switch {
		case spec.IsHeld():
			v.waiting[job.JobID] = &waiter{spec, turns.Queued}
		case spec.IsRun || isUnplaced:
			wanted[job.JobID] = spec.Demand
			if stage, waits := q.stageInNomad(job.JobID, spec); waits {
				v.waiting[job.JobID] = &waiter{spec, stage}
			}
		}
	}
	for _, a := range q.State.HoldingRoom(api.AllNamespacesNamespace) {
		v.used[a.Job()] = v.used[a.Job()].Plus(a.Reserved())
	}
	// A released run counts before Nomad has placed it. Otherwise its customer would seem to use nothing, and get the next
	// turn too.
	for id, demand := range wanted {
		if !demand.Within(v.used[id]) {
			v.used[id] = demand
		}
	}
	v.hosts = q.State.Hosts()
	return v, nil
}

// stageInNomad says whether a job that isn't held waits for room.
func (q *Queue) stageInNomad(id nomad.JobID, spec *nomadstate.Spec) (_ turns.Stage, waits bool) {
	isPlaced := func(a *nomadstate.Allocation) bool { return a.HoldsRoom() && !a.Stopping() }
	switch {
	case spec.Waiting == nil || spec.IsQueued:
		return 0, false
	case spec.Waiting.Try == "": // a service's pending evaluation may be a delay of an hour
		return turns.Replacing, q.State.HasEvaluation(id, api.EvalStatusBlocked)
	case slices.ContainsFunc(q.State.AllocationsOfJob(id), isPlaced):
		return 0, false
	case q.State.IsScheduling(id):
		return turns.Scheduling, true
	}
	return turns.Resuming, q.State.HasEvaluation(id, api.EvalStatusBlocked)
}

// order calls turns.Order, and changes nothing in the queue.
func (q *Queue) order(v *view) (*turns.Result, error) {
	jobs, err := q.jobsOf(v)
	if err != nil {
		return nil, err
	}
	if err := q.sumTeams(v); err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	in := &turns.Input{Now: time.Now(), Hosts: v.hosts, Jobs: jobs, Teams: v.teams, Kept: q.kept, LastHadGPUs: q.lastHadGPUs, Outlook: q.outlook}
	return turns.Order(in), nil
}

// jobsOf ranks the hosts once for each shape.
func (q *Queue) jobsOf(v *view) (jobs []*turns.Job, _ error) {
	ids := slices.SortedFunc(maps.Keys(v.waiting), func(a, b nomad.JobID) int {
		return v.waiting[a].spec.Waiting.Submitted.Compare(v.waiting[b].spec.Waiting.Submitted)
	})
	v.prospects = map[string]market.Prospects{}
	suits, shapes := map[string][]int{}, map[string]int{}
	for _, id := range ids {
		spec := v.waiting[id].spec
		shape := spec.Waiting.Shape
		if _, isRanked := v.prospects[shape]; !isRanked {
			shapes[id.Namespace]++
			p := market.Prospects{MayReturn: true}
			if shapes[id.Namespace] <= shapesMax {
				var err error
				p, err = q.Market.Prospects(id, spec, v.hosts)
				if err != nil {
					return nil, err
				}
			}
			v.prospects[shape] = p
			for i, host := range v.hosts {
				if p.Hosts[host.Host] {
					suits[shape] = append(suits[shape], i)
				}
			}
		}
		jobs = append(jobs, &turns.Job{JobID: id, Stage: v.waiting[id].stage, Submitted: spec.Waiting.Submitted, Need: spec.Waiting.Need,
			Demand: spec.Demand, Suits: suits[shape], AwaitsVolume: spec.IsQueued, Shape: shape})
	}
	return jobs, nil
}

// sumTeams describes the customers that have waiting jobs.
func (q *Queue) sumTeams(v *view) error {
	v.teams = map[string]turns.Team{}
	for id := range v.waiting {
		if _, isKnown := v.teams[id.Namespace]; isKnown {
			continue
		}
		_, quota, err := q.customerOf(id.Namespace)
		if err != nil {
			return err
		}
		v.teams[id.Namespace] = turns.Team{}
		if quota.Waits {
			v.teams[id.Namespace] = turns.Team{Quota: &quota}
		}
	}
	for id, room := range v.used {
		if team, waits := v.teams[id.Namespace]; waits {
			team.Used = team.Used.Plus(room)
			v.teams[id.Namespace] = team
		}
	}
	return nil
}

func (q *Queue) outlook(node *nomad.Node) turns.Outlook {
	lasting, oldest := q.State.WithoutBatchJobs(node.ID)
	if lasting == nil { // it has just gone
		lasting = node
	}
	return turns.Outlook{Lasting: lasting, OldestRun: oldest}
}

// isHopeless reports whether no host of the region could take a new run. It goes to Nomad, where it takes nothing from others, and
// where its customer and the operator are told of it as of any job. But the host may only be down, so the team's further runs wait here.
func (v *view) isHopeless(turn *turns.Turn) bool {
	for id := range v.waiting {
		if id != turn.JobID && id.Namespace == turn.Namespace {
			return false
		}
	}
	return turn.Wait == turns.ForHost && !v.prospects[turn.Shape].MayReturn
}
