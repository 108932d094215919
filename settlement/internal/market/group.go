package market

import (
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// newSpares is how many hosts a new shortlist has beyond those that the group needs. Nomad uses
	// them for replacements and scaling.
	newSpares = 6
	// growthSparesMax bounds the further spares of a group that may scale up.
	growthSparesMax = 26
	// laterSpares replace newSpares while tasks run. The affinity can't change then, so Nomad takes any of them.
	laterSpares = 3
	// sameCost is the ratio of costs below which Nomad's bin packing may decide.
	sameCost = 1.02
)

// groupState is a group beside its allocations.
type groupState struct {
	job      nomad.JobID
	group    *api.TaskGroup
	need     *nomad.Need
	live     []*api.AllocationListStub
	replaced bool     // Nomad replaces all of them, or there are none
	avoided  []string // hosts
	mounts   volume.Mounts
	isRun    bool // of `joule run`
	isBatch  bool
	images   string   // see nomadstate.ImagesOf
	spoilers []string // see spoilersOf
}

// spares returns how many hosts the group's shortlist has beyond those that it needs.
func (g *groupState) spares() int {
	if !g.replaced {
		return laterSpares
	}
	return newSpares + min(g.need.MaxCount-g.need.Active-g.need.Standby, growthSparesMax)
}

// proposal is a shortlist with the ranking behind it.
type proposal struct {
	ranking          *Ranking
	preferred, spare []*Quote
	kept             []string // the hosts of the allocations that stay
	avoided          []string
	shunned          []string      // the spoilers that it leaves out
	later            []string      // the hosts that fit once they have room; only beside avoided hosts or spoilers
	market           []*nomad.Node // all hosts
	located          bool          // the job names a gateway or a country
	capped           bool          // its price cap may rule out hosts that have room
}

// propose returns the shortlist of a submitted group. Its ranking may lack the hosts that can't be among the best.
func (m *Market) propose(g *groupState, nodes []*nomad.Node) (*proposal, error) {
	p, err := m.preselect(g, nodes)
	if p != nil || err != nil {
		return p, err
	}
	return m.proposeAmongAll(g, nodes, 0)
}

// proposeAmongAll ranks all hosts for a group. With minSpares it widens a shortlist on which Nomad found no room.
func (m *Market) proposeAmongAll(g *groupState, nodes []*nomad.Node, minSpares int) (*proposal, error) {
	p := &proposal{avoided: g.avoided, market: nodes, located: !g.need.Location.Anywhere()}
	liveOn := map[string]int{}
	for _, a := range g.live {
		liveOn[a.NodeID]++
	}
	var running []*nomad.Node
	candidates := make([]*nomad.Node, 0, len(nodes))
	for _, node := range nodes {
		if g.replaced && liveOn[node.ID] > 0 {
			node = withRoomForOne(g.need, node)
		}
		if !g.replaced {
			running = append(running, slices.Repeat([]*nomad.Node{node}, liveOn[node.ID])...)
		}
		delete(liveOn, node.ID)
		if !slices.Contains(g.avoided, node.Host) {
			candidates = append(candidates, node)
		}
	}
	for _, node := range running {
		p.kept = append(p.kept, node.Host)
	}
	for _, a := range g.live {
		if !g.replaced && liveOn[a.NodeID] > 0 { // its node is disconnected
			p.kept = append(p.kept, a.NodeName)
		}
	}

	var err error
	if len(g.avoided)+len(g.spoilers) > 0 {
		candidates, err = m.shun(g, p, candidates)
		if err != nil {
			return nil, err
		}
	}
	p.ranking, err = m.rankForPlacement(g, candidates)
	if err != nil {
		return nil, err
	}
	m.warm.prefer(g, p.ranking.Quotes, time.Now())
	count := g.need.Active + g.need.Standby
	p.capped = len(p.ranking.AboveCap) > 0
	p.preferred, p.spare = choose(g.need, p.ranking.Quotes, running, max(count-len(p.kept), 0), max(g.spares(), minSpares))
	m.warm.remember(g, slices.Concat(p.kept, hostsOf(p.preferred)), time.Now())
	return p, nil
}

// withRoomForOne returns a node whose old allocation makes way for a new one.
func withRoomForOne(need *nomad.Need, node *nomad.Node) *nomad.Node {
	if _, whyNot := need.On(node); whyNot == "" {
		return node
	}
	return node.Emptied()
}

// listed returns the hosts that Nomad may use. In a small market that is all of them, including those
// that are full now, except the ones that the job rules out. So it is when there is no room anywhere.
func (p *proposal) listed() (hosts []string, all bool) {
	const smallMarket = 1 + newSpares
	hosts = slices.Concat(p.kept, hostsOf(p.preferred), hostsOf(p.spare))
	if len(p.market) <= smallMarket || !slices.ContainsFunc(p.ranking.Quotes, func(q *Quote) bool { return !slices.Contains(hosts, q.Node.Host) }) {
		ruledOut := slices.Concat(p.ranking.AboveCap, p.avoided, p.shunned)
		if len(ruledOut) == 0 && !p.located {
			return nil, true
		}
		hosts = slices.Concat(hosts, hostsOf(p.ranking.Quotes), p.later)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts), false
}

// apply writes the proposal into the group.
func (p *proposal) apply(g *groupState) {
	hosts, all := p.listed()
	setShortlist(g.group, &nomad.Shortlist{Hosts: hosts, Avoided: p.avoided, Capped: p.capped, Located: p.located})
	if all {
		setShortlist(g.group, nil)
		hosts = p.usable()
	}
	if g.replaced {
		best := hostsOf(p.equallyGood())
		if g.need.Wishes.ImageBytes > 0 { // WarmImages must know which hosts get the image
			best = hostsOf(p.preferred)
		}
		spare := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
			_, found := slices.BinarySearch(best, host)
			return found
		})
		setAffinities(g.group, nomad.HostAffinity("spare", spare, -100))
	}
}

// namedHostsMax bounds the hosts without a quote that a job names.
const namedHostsMax = 256

// usable returns the hosts that Nomad might use without a shortlist. One that the affinity left out would
// score like the best. In a large market, those that are full or don't fit are left out all the same.
func (p *proposal) usable() []string {
	hosts := hostsOf(p.ranking.Quotes)
	if len(p.market) > namedHostsMax {
		hosts = append(hosts, p.ranking.Refused[:min(len(p.ranking.Refused), namedHostsMax)]...)
	} else {
		for _, node := range p.market {
			hosts = append(hosts, node.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// equallyGood returns the preferred hosts. If those cost the same, it adds all others that do.
func (p *proposal) equallyGood() []*Quote {
	if len(p.preferred) == 0 {
		return nil
	}
	best := p.ranking.Quotes[0]
	differs := func(q *Quote) bool { return q.Cost > sameCost*best.Cost || q.Demoted != best.Demoted }
	if slices.ContainsFunc(p.preferred, differs) {
		return p.preferred
	}
	return slices.DeleteFunc(slices.Clone(p.ranking.Quotes), differs)
}
