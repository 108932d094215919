package market

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A run that waits for its turn has an empty shortlist, so it holds no room and has no lease (rule R8).

// Hold takes the place of Place for a run that must wait for its turn. Its job has one group.
func Hold(job *api.Job) {
	setAffinities(job.TaskGroups[0])
	setShortlist(job.TaskGroups[0], &nomad.Shortlist{Held: true})
}

// ErrChanged is the result of Release for a job that is gone, or has a newer definition.
var ErrChanged = errors.New("the job has changed")

// Release ranks the hosts for a held run, and lets Nomad place it. index is that of the job's definition.
func (m *Market) Release(ctx context.Context, key nomad.JobID, index uint64, barred []string) error {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	job, err := m.read(ctx, key)
	if err != nil {
		return err
	}
	if job == nil || *job.JobModifyIndex != index {
		return ErrChanged
	}
	setShortlist(job.TaskGroups[0], nil)
	if err := m.place(ctx, job.Job, false, barred); err != nil {
		return err
	}
	return m.register(ctx, job)
}

// HasRoom reports whether a host has room for a new run now. In a large market it costs much less than Prospects.
func (m *Market) HasRoom(ctx context.Context, job *api.Job) (bool, error) {
	nodes, err := m.freeHosts(ctx)
	if err != nil {
		return false, err
	}
	g, err := stateOf(job, job.TaskGroups[0], nil)
	if err != nil {
		return false, err
	}
	g.spoilers = spoilersOf(g, m.state)
	p, err := m.propose(g, nodes)
	return err == nil && len(p.preferred) > 0, err
}

// Prospects says where a job could run once hosts have room.
type Prospects struct {
	Hosts     map[string]bool
	WhyNone   string // for its customer; "": it has hosts
	MayReturn bool   // a host that would suit it is paused or offline
}

const whyClosed = "paused, drained or out of order"

// Prospects ranks the nodes as they would be without their allocations.
func (m *Market) Prospects(job nomad.JobID, spec *nomadstate.Spec, nodes []*nomad.Node) (Prospects, error) {
	g := &groupState{job: job, need: spec.Waiting.Need, isBatch: spec.IsRun, images: spec.Images}
	now, err := m.rankForPlacement(g, nodes)
	if err != nil {
		return Prospects{}, err
	}
	closed, emptied := map[string]bool{}, make([]*nomad.Node, len(nodes))
	for i, node := range nodes {
		closed[node.Host] = !node.Open || node.Down
		emptied[i] = node.Emptied()
		emptied[i].Open, emptied[i].Down = true, false
	}
	later, err := m.rank(g.need, emptied, job.Namespace, rankOptions{ignoreLeases: true})
	if err != nil {
		return Prospects{}, err
	}
	p := Prospects{Hosts: map[string]bool{}}
	for _, q := range later.Quotes {
		switch {
		case closed[q.Node.Host]:
			later.RuledOut[whyClosed]++
		case slices.Contains(now.Refused, q.Node.Host): // its stake or its proved memory is used up
			later.RuledOut[whyNoLease]++
			p.MayReturn = true
		default:
			p.Hosts[q.Node.Host] = true
		}
	}
	p.MayReturn = p.MayReturn || later.RuledOut[whyClosed]+later.RuledOut[whyOffline] > 0
	others := maps.Clone(p.Hosts)
	for _, host := range spoilersOf(g, m.state) {
		delete(others, host)
	}
	if len(others) > 0 { // as in shun
		p.Hosts = others
	}
	if len(p.Hosts) == 0 {
		p.WhyNone = later.whyNone()
	}
	return p, nil
}

// whyNone explains a ranking of emptied hosts that has found none.
func (r *Ranking) whyNone() string {
	var reasons []string
	for _, why := range slices.Sorted(maps.Keys(r.RuledOut)) {
		hosts := "hosts"
		if r.RuledOut[why] == 1 {
			hosts = "host"
		}
		reasons = append(reasons, fmt.Sprintf("%d %s %s", r.RuledOut[why], hosts, strings.Replace(why, "so much free", "so much", 1)))
	}
	if len(reasons) == 0 {
		return "the region has no hosts"
	}
	if len(r.AboveCap) > 0 {
		return strings.Join(reasons, "; ") + runjudge.RaiseCapAdvice
	}
	return strings.Join(reasons, "; ")
}

// listBusyHosts adds the hosts that fit once they have room to the shortlist of a group that waits. Nomad then gives it
// the next free room at once. Otherwise the queue would give that room to a run before the shortlist is renewed.
func (m *Market) listBusyHosts(g *groupState, nodes []*nomad.Node) (bool, error) {
	list := nomad.ShortlistOf(g.group)
	if list == nil {
		return false, nil
	}
	p := &proposal{}
	candidates := slices.DeleteFunc(slices.Clone(nodes), func(n *nomad.Node) bool { return slices.Contains(g.avoided, n.Host) })
	if _, err := m.shun(g, p, candidates); err != nil {
		return false, err
	}
	unlisted := slices.DeleteFunc(p.later, func(host string) bool { return slices.Contains(list.Hosts, host) })
	if len(unlisted) == 0 || len(list.Hosts) >= namedHostsMax {
		return false, nil
	}
	list.Hosts = append(list.Hosts, unlisted...)
	setShortlist(g.group, list)
	return true, nil
}
