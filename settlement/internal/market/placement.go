package market

import (
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// What the servers add to a job depends on three facts about Nomad:
//
//   - It scores at most 100 nodes, but applies constraints first. So only a constraint finds the best of thousands.
//   - A changed constraint replaces no task whose host still meets it. A changed affinity replaces every task.
//   - A new version of a batch job runs its finished allocations again, and a dispatched job can't be changed.

// method is how a job is steered.
type method int

const (
	// unsteered jobs have affinities of their own.
	unsteered method = iota
	// byShortlist is a constraint, which the leader renews when it runs out of room.
	byShortlist
	// byLadder is a set of nested affinities. It is less exact, but never blocks a job.
	byLadder
)

// shortlistCountMax is the largest group that gets a shortlist.
const shortlistCountMax = 256

func methodOf(job *api.Job) method {
	affinities, spreads, allocations := slices.Clone(job.Affinities), slices.Clone(job.Spreads), 0
	large := false
	for _, group := range job.TaskGroups {
		affinities = append(affinities, group.Affinities...)
		spreads = append(spreads, group.Spreads...)
		for _, task := range group.Tasks {
			affinities = append(affinities, task.Affinities...)
		}
		allocations += countOf(group)
		large = large || countOf(group) > shortlistCountMax
	}
	batch := job.Type != nil && *job.Type == api.JobTypeBatch
	switch {
	case slices.ContainsFunc(affinities, func(a *api.Affinity) bool { return !isOurAffinity(a) }):
		return unsteered
	case job.Periodic != nil, job.ParameterizedJob != nil, batch && allocations > 1, large, slices.ContainsFunc(spreads, needsManyHosts):
		return byLadder
	}
	return byShortlist
}

// needsManyHosts reports whether a spread is over something that choose doesn't spread over.
func needsManyHosts(s *api.Spread) bool {
	known := []string{"${attr.driver.joule.supplier}", "${attr.driver.joule.host}", "${node.unique.id}", "${node.unique.name}"}
	return s != nil && (len(s.SpreadTarget) > 0 || !slices.Contains(known, s.Attribute))
}

func countOf(group *api.TaskGroup) int {
	if group.Count == nil {
		return 1
	}
	return *group.Count
}

func isOurAffinity(a *api.Affinity) bool { return a != nil && nomad.IsPlacement(a.RTarget) }

func isOurConstraint(c *api.Constraint) bool { return c != nil && nomad.IsPlacement(c.RTarget) }

// setAffinities replaces the servers' affinities of a group.
func setAffinities(group *api.TaskGroup, ours ...*api.Affinity) {
	group.Affinities = append(slices.DeleteFunc(group.Affinities, isOurAffinity), ours...)
}

// setShortlist replaces a group's shortlist, or with nil removes it.
func setShortlist(group *api.TaskGroup, s *nomad.Shortlist) {
	group.Constraints = slices.DeleteFunc(group.Constraints, isOurConstraint)
	if s != nil {
		group.Constraints = append(group.Constraints, s.Constraint())
	}
}

// copyPlacement gives each group of a job what the servers added to it in the stored version, which may be nil.
func copyPlacement(job, stored *api.Job) {
	for _, group := range job.TaskGroups {
		setAffinities(group)
		setShortlist(group, nil)
		if stored == nil || group.Name == nil || stored.LookupTaskGroup(*group.Name) == nil {
			continue
		}
		old := stored.LookupTaskGroup(*group.Name)
		for _, a := range old.Affinities {
			if isOurAffinity(a) {
				group.Affinities = append(group.Affinities, a)
			}
		}
		if sameLocation(job, stored) {
			setShortlist(group, nomad.ShortlistOf(old))
		}
	}
}

// ladder returns affinities for the best host, the best 2, 4, 8 and so on.
func ladder(quotes []*Quote) []*api.Affinity {
	const hostsMax = 256
	steps := []*api.Affinity{nomad.EveryHostAffinity()}
	for n := 1; n < len(quotes) && n <= hostsMax; n *= 2 {
		steps = append(steps, nomad.HostAffinity(fmt.Sprint("best-", n), hostsOf(quotes[:n]), 100))
	}
	return steps
}

func hostsOf(quotes []*Quote) []string {
	hosts := make([]string, len(quotes))
	for i, q := range quotes {
		hosts[i] = q.Node.Host
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}
