package market

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A broken host always has room, so it would get every job that waits. Proof against it takes a start elsewhere, and
// that can take hours. Meanwhile only the customer whose start has failed keeps away from it, which no other
// customer can abuse (rule H3).

// waitsAfter reports whether a group would rather wait for a busy host than return to one that has failed its start.
// Nomad tries a service again by itself, so a passing fault shouldn't keep it down.
func (g *groupState) waitsAfter(fault startcode.Fault) bool {
	return fault == startcode.Host || g.isBatch && fault != startcode.Job
}

// failures is the part of the mirror that knows failed starts.
type failures interface {
	Spoiled(namespace string) []*nomadstate.Allocation
	HostOf(node string) (host, supplier string)
}

// spoilersOf returns the hosts that have just failed the group's customer: by their own fault, or as the only host
// on which the job's images have failed.
func spoilersOf(g *groupState, state failures) (hosts []string) {
	failedImages := map[string]bool{}
	for _, a := range state.Spoiled(g.job.Namespace) {
		host, _ := state.HostOf(a.NodeID)
		switch fault := a.StartFailure.Code.Fault(); {
		case fault == startcode.Host:
			hosts = append(hosts, host)
		case g.waitsAfter(fault) && a.StartFailure.Images == g.images:
			failedImages[host] = true
		}
	}
	if len(failedImages) == 1 {
		hosts = slices.AppendSeq(hosts, maps.Keys(failedImages))
	}
	return hosts
}

// shun finds the hosts for which a group can wait. If there are any besides its spoilers, it takes the spoilers out of the candidates.
func (m *Market) shun(g *groupState, p *proposal, candidates []*nomad.Node) ([]*nomad.Node, error) {
	var emptied []*nomad.Node
	for _, node := range candidates {
		if !slices.Contains(p.kept, node.Host) {
			emptied = append(emptied, node.Emptied())
		}
	}
	ranking, err := m.rank(g.need, emptied, g.job.Namespace, rankOptions{ignoreLeases: true})
	if err != nil {
		return nil, err
	}
	quotes := ranking.Quotes
	isSpoiler := func(q *Quote) bool { return slices.Contains(g.spoilers, q.Node.Host) }
	if others := slices.DeleteFunc(slices.Clone(quotes), isSpoiler); len(others) > 0 {
		quotes = others
		p.shunned = slices.DeleteFunc(slices.Clone(g.spoilers), func(host string) bool { return slices.Contains(p.kept, host) })
	}
	p.later = hostsOf(quotes[:min(len(quotes), namedHostsMax)])
	return slices.DeleteFunc(candidates, func(node *nomad.Node) bool { return slices.Contains(p.shunned, node.Host) }), nil
}

// reconsider takes the spoilers off the shortlist of a group that waits. It gives the hosts that the group has avoided
// another try once its failed starts are old, since their fault may have passed, or if a batch job has no other host to wait for.
func (m *Market) reconsider(job *storedJob, g *groupState, nodes []*nomad.Node) (bool, error) {
	if len(g.spoilers)+len(g.avoided) == 0 {
		return false, nil
	}
	g.replaced = false // as in unblock
	p, err := m.proposeAmongAll(g, nodes, 0)
	if err != nil {
		return false, err
	}
	old := nomad.ShortlistOf(g.group)
	isListed := func(host string) bool { return old == nil || slices.Contains(old.Hosts, host) }
	mayReturn := g.isBatch && len(p.later) == 0 || !slices.ContainsFunc(job.allocs, hasJustFailedToStart)
	if mayReturn && g.stopAvoiding() {
		p, err = m.proposeAmongAll(g, nodes, 0)
		if err != nil {
			return false, err
		}
	} else if !slices.ContainsFunc(p.shunned, isListed) {
		return false, nil
	}
	p.apply(g)
	return true, nil
}

func hasJustFailedToStart(a *api.AllocationListStub) bool {
	why, at := nomad.StartFailure(a)
	return why != "" && time.Since(at) < nomadstate.SpoiledFor
}

// stopAvoiding forgets the hosts that the servers or `joule run` have ruled out, and reports whether there were any.
// Another job's constraints are its customer's.
func (g *groupState) stopAvoiding() (hadAny bool) {
	if g.isRun {
		g.group.Constraints = slices.DeleteFunc(g.group.Constraints, func(c *api.Constraint) bool { return *c == *nomad.AvoidHost(c.RTarget) })
	}
	isFree := func(host string) bool {
		return !slices.ContainsFunc(g.group.Constraints, func(c *api.Constraint) bool { return *c == *nomad.AvoidHost(host) })
	}
	hadAny = slices.ContainsFunc(g.avoided, isFree)
	g.avoided = slices.DeleteFunc(slices.Clone(g.avoided), isFree)
	return hadAny
}
