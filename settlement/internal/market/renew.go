package market

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/nomad"
)

// storedJob is a job as Nomad has it.
type storedJob struct {
	*api.Job
	raw    json.RawMessage // with the fields that this version of Nomad's client doesn't know
	allocs []*api.AllocationListStub
}

// A renewal changes a group's placement, and reports whether it did.
type renewal func(job *storedJob, g *groupState, nodes []*nomad.Node) (bool, error)

// renew applies a renewal to each group of a job that has a shortlist or could have one. If any changes,
// it registers the job again.
func (m *Market) renew(ctx context.Context, key nomad.JobID, change renewal) error {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	job, err := m.renewable(ctx, key)
	if job == nil {
		return err
	}
	nodes, err := m.freeHosts(ctx)
	if err != nil {
		return err
	}
	changed := false
	for _, group := range job.TaskGroups {
		g, err := stateOf(job.Job, group, job.allocs)
		if err != nil || !isSteered(group) {
			continue // a job with bad terms gets no lease, and its tasks' events say why
		}
		g.avoided, g.spoilers = nomad.AvoidedHosts(group), spoilersOf(g, m.state)
		renewed, err := change(job, g, nodes)
		if err != nil {
			return err
		}
		changed = changed || renewed
	}
	if !changed {
		return nil
	}
	return m.register(ctx, job)
}

// read returns nil if Nomad has no such job.
func (m *Market) read(ctx context.Context, key nomad.JobID) (*storedJob, error) {
	job := &storedJob{}
	_, err := m.nomad.Raw().Query("/v1/job/"+url.PathEscape(key.ID), &job.raw, query(ctx, key.Namespace))
	if isNotFound(err) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(job.raw, &job.Job)
	}
	if err != nil {
		return nil, err
	}
	return job, nil
}

// renewable reads a job, and returns nil unless a new version would do nothing but move its placement.
func (m *Market) renewable(ctx context.Context, key nomad.JobID) (*storedJob, error) {
	job, err := m.read(ctx, key)
	if job == nil {
		return nil, err
	}
	isRun := job.ParentID != nil && *job.ParentID != ""
	hasList := methodOf(job.Job) == byShortlist || nomad.StartsLocatedRuns(job.Job)
	isQueued := job.Meta[runjudge.QueuedMeta] != "" || runjudge.IsHeld(job.Job) // a new version would lose its place, or end its wait
	if *job.Stop || isRun || isQueued || !hasList || !slices.ContainsFunc(job.TaskGroups, isSteered) {
		return nil, nil
	}
	deployment, _, err := m.nomad.Jobs().LatestDeployment(key.ID, query(ctx, key.Namespace))
	if err != nil {
		return nil, err
	}
	if deployment != nil && deployment.JobVersion == *job.Version && isHalted(deployment) {
		return nil, nil
	}
	job.allocs, _, err = m.nomad.Jobs().Allocations(key.ID, false, query(ctx, key.Namespace))
	if err != nil || *job.Type == api.JobTypeBatch && slices.ContainsFunc(job.allocs, job.hasFinished) {
		return nil, err
	}
	return job, nil
}

// isHalted reports whether a new version would start a rollout again that has failed or was paused.
func isHalted(d *api.Deployment) bool {
	return d.Status == api.DeploymentStatusFailed || d.Status == api.DeploymentStatusPaused
}

// hasFinished reports whether an allocation of this version has done its work, which a new version would repeat.
func (j *storedJob) hasFinished(a *api.AllocationListStub) bool {
	if a.JobVersion != *j.Version || len(a.TaskStates) == 0 {
		return false
	}
	for _, state := range a.TaskStates {
		if !nomad.EndedByItself(state) || state.Failed {
			return false
		}
	}
	return true
}

// register writes the metadata and the groups' constraints and affinities into the job's own JSON, and submits that.
// Nomad refuses it if the job has changed since it was read.
func (m *Market) register(ctx context.Context, job *storedJob) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(job.raw, &fields); err != nil {
		return err
	}
	var groups []map[string]json.RawMessage
	if err := json.Unmarshal(fields["TaskGroups"], &groups); err != nil {
		return err
	}
	for i, group := range job.TaskGroups {
		groups[i]["Constraints"], _ = json.Marshal(group.Constraints) // plain fields can't fail
		groups[i]["Affinities"], _ = json.Marshal(group.Affinities)
	}
	fields["TaskGroups"], _ = json.Marshal(groups)
	fields["Meta"], _ = json.Marshal(job.Meta)
	request := map[string]any{"Job": fields, "EnforceIndex": true, "JobModifyIndex": *job.JobModifyIndex}
	_, err := m.nomad.Raw().Write("/v1/jobs", request, &api.JobRegisterResponse{}, write(ctx, *job.Namespace))
	return err
}

// widenFactor is by how much a shortlist grows on which Nomad found no room, though the ranking did.
// Nomad then knows something that the ranking doesn't, such as a constraint on a node's metadata.
const widenFactor = 8

// unblock renews the shortlist of a group that waits for a host, if a host outside it has room.
func (m *Market) unblock(g *groupState, nodes []*nomad.Node) (bool, error) {
	old := nomad.ShortlistOf(g.group)
	if old == nil {
		return false, nil
	}
	// Nomad may place the group at any moment. The affinity and the listed hosts stay, so that such a task isn't replaced.
	g.replaced = false
	p, err := m.proposeAmongAll(g, nodes, 0)
	if err != nil {
		return false, err
	}
	isListed := func(q *Quote) bool { return slices.Contains(old.Hosts, q.Node.Host) }
	if !slices.ContainsFunc(p.ranking.Quotes, func(q *Quote) bool { return !isListed(q) }) {
		if !g.isRun || p.capped == old.Capped {
			return false, nil
		}
		old.Capped = p.capped // the run says why it waits, and prices may have changed since its submission
		setShortlist(g.group, old)
		return true, nil
	}
	if slices.ContainsFunc(p.ranking.Quotes, isListed) {
		if p, err = m.proposeAmongAll(g, nodes, widenFactor*len(old.Hosts)); err != nil {
			return false, err
		}
	}
	p.kept = append(p.kept, old.Hosts...)
	p.apply(g)
	return true, nil
}

// refusedMeta changes with each refused card, since Nomad only runs a new version of a batch job again.
const refusedMeta = "joule_refused_card"

// retry moves a group away from the host on which an allocation couldn't start, or from the card that it was refused.
func (m *Market) retry(job *storedJob, g *groupState, nodes []*nomad.Node, alloc string) (bool, error) {
	i := slices.IndexFunc(job.allocs, func(a *api.AllocationListStub) bool { return a.ID == alloc })
	if i < 0 {
		return false, nil
	}
	failed := job.allocs[i]
	if failed.TaskGroup != *g.group.Name || failed.JobVersion != *job.Version {
		return false, nil
	}
	if g.isBatch && slices.ContainsFunc(job.allocs, func(a *api.AllocationListStub) bool { return a.CreateIndex > failed.CreateIndex }) {
		return false, nil // Nomad has rescheduled it
	}
	fault := runjudge.Blame(failed, job.allocs)
	if fault == startcode.Card { // the host takes the card out of Nomad, and Nomad replaces a service's task by itself
		if g.isBatch {
			job.SetMeta(refusedMeta, fmt.Sprint(failed.CreateIndex))
		}
		return g.isBatch, nil
	}
	at := slices.IndexFunc(nodes, func(n *nomad.Node) bool { return n.ID == failed.NodeID })
	if at < 0 || slices.Contains(g.avoided, nodes[at].Host) {
		return false, nil
	}
	m.Warm.forget(g, nodes[at].Host)
	p, err := m.proposeAmongAll(g, nodes, 0)
	if err != nil {
		return false, err
	}
	if !slices.Contains(p.ranking.AboveCap, nodes[at].Host) { // else the ranking leaves it out for as long as it is too expensive
		if !runjudge.TriesElsewhere(failed, job.allocs, g.avoided) {
			return false, nil
		}
		g.avoided = append(g.avoided, nodes[at].Host)
		p, err = m.proposeAmongAll(g, nodes, 0)
		if err != nil {
			return false, err
		}
		waits := g.waitsAfter(fault) && len(p.later) > 0
		if len(p.ranking.Quotes) == 0 && !waits {
			return false, nil
		}
	}
	before := nomad.ShortlistOf(g.group)
	p.apply(g)
	return before == nil || *before.Constraint() != *nomad.ShortlistOf(g.group).Constraint(), nil
}

// staleFactor is how much more a shortlist's best spare host may cost than the best host of the market.
const staleFactor = 2

// refresh renews the shortlist of a running service whose spare hosts are gone, full, expensive or no longer in its location.
func (m *Market) refresh(job *storedJob, g *groupState, nodes []*nomad.Node) (bool, error) {
	if nomad.StartsLocatedRuns(job.Job) {
		return m.reconfine(g, nodes)
	}
	old := nomad.ShortlistOf(g.group)
	if old == nil || slices.ContainsFunc(g.live, isInRollout) || len(job.allocs) == 0 && countOf(g.group) > 0 {
		return false, nil
	}
	g.avoided = nil // a host gets another chance at the next renewal
	p, err := m.proposeAmongAll(g, nodes, 0)
	if err != nil {
		return false, err
	}
	unused := slices.DeleteFunc(slices.Clone(p.ranking.Quotes), func(q *Quote) bool { return slices.Contains(p.kept, q.Node.Host) })
	listed := slices.IndexFunc(unused, func(q *Quote) bool { return slices.Contains(old.Hosts, q.Node.Host) })
	isFresh := len(unused) == 0 || listed >= 0 && unused[listed].Cost <= staleFactor*unused[0].Cost
	hasMoved := func(host string) bool { return slices.Contains(old.Hosts, host) && !slices.Contains(p.kept, host) }
	if isFresh && !slices.ContainsFunc(p.ranking.Misplaced, hasMoved) {
		return false, nil
	}
	p.apply(g)
	return true, nil
}

// isInRollout reports whether an allocation is still starting, or is a canary that waits for its promotion.
func isInRollout(a *api.AllocationListStub) bool {
	return a.ClientStatus == api.AllocClientStatusPending || a.DeploymentStatus != nil && a.DeploymentStatus.Canary
}
