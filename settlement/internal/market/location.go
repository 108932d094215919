package market

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Misplaced returns why a host isn't where a job may run, completing "3 hosts …"; "" if it is.
func Misplaced(wanted nomad.Location, at *ledger.Location) string {
	if wanted.Countries != "" && !slices.Contains(strings.Split(wanted.Countries, ","), at.Country) {
		return "not declared to be in " + wanted.Countries
	}
	if wanted.Countries != "" && at.WhyNotIn(at.Country) != "" {
		return "whose declared country is refuted"
	}
	if wanted.Near == "" {
		return ""
	}
	ms, measured := at.RoundTripMs(wanted.Near)
	switch {
	case !measured:
		return "not measured by gateway " + wanted.Near
	case ms > wanted.WithinMs:
		return fmt.Sprintf("more than %d ms from gateway %s", wanted.WithinMs, wanted.Near)
	}
	return ""
}

func sameLocation(a, b *api.Job) bool {
	ofA, _ := nomad.LocationOf(a.Meta) // admission has checked both
	ofB, _ := nomad.LocationOf(b.Meta)
	return ofA == ofB
}

// confine gives a group a shortlist that only keeps it in its location, for jobs whose list the leader
// can't renew when it runs out of room. So it is long, and includes hosts that are full now.
func (m *Market) confine(g *groupState, nodes []*nomad.Node) (*Ranking, error) {
	emptied := make([]*nomad.Node, len(nodes))
	for i, node := range nodes {
		emptied[i] = node.Emptied()
	}
	ranking, err := m.rankForPlacement(g, emptied)
	if err != nil {
		return nil, err
	}
	most := max(namedHostsMax, 2*g.need.MaxCount)
	hosts := hostsOf(ranking.Quotes[:min(len(ranking.Quotes), most)])
	if old := nomad.ShortlistOf(g.group); old != nil && !g.replaced {
		hosts = append(hosts, old.Hosts...)
	}
	slices.Sort(hosts)
	setShortlist(g.group, &nomad.Shortlist{Hosts: slices.Compact(hosts), Located: true, Capped: len(ranking.AboveCap) > 0})
	return ranking, nil
}

// checkConfined refuses a group whose list is empty and is never renewed, since it would wait for ever.
func checkConfined(job *api.Job, group *api.TaskGroup, how method) error {
	isRenewed := how == byShortlist || nomad.StartsLocatedRuns(job) && isSteered(group)
	list := nomad.ShortlistOf(group)
	if isRenewed || list == nil || len(list.Hosts) > 0 || countOf(group) == 0 {
		return nil
	}
	return &admission.Refusal{Field: fmt.Sprintf("group %.64q", *group.Name),
		Why: "no host in its location can run it, and this kind of job gets no hosts that come later: `joule market` shows the gateways and their hosts"}
}

// reconfine renews the list of a periodic or parameterized job once it has less than half of the hosts
// that a new list would have, or a host that has left its location.
func (m *Market) reconfine(g *groupState, nodes []*nomad.Node) (bool, error) {
	old := nomad.ShortlistOf(g.group)
	ranking, err := m.confine(g, nodes)
	if err != nil || old == nil {
		return err == nil, err
	}
	hosts := nomad.ShortlistOf(g.group).Hosts
	isListed := func(host string) bool { return slices.Contains(old.Hosts, host) }
	unlisted := slices.DeleteFunc(slices.Clone(hosts), isListed)
	if 2*len(unlisted) > len(hosts) || slices.ContainsFunc(ranking.Misplaced, isListed) {
		return true, nil
	}
	setShortlist(g.group, old)
	return false, nil
}

// confineForPlan confines every group, so that a dry run finds no room where the job may not run.
func (m *Market) confineForPlan(ctx context.Context, job *api.Job) error {
	nodes, err := m.freeHosts(ctx)
	if err != nil {
		return err
	}
	for _, group := range job.TaskGroups {
		g, err := stateOf(job, group, nil)
		if err != nil {
			return nil // the caller's own plan reports an invalid job
		}
		g.replaced = false
		if _, err := m.confine(g, nodes); err != nil {
			return err
		}
	}
	return nil
}

// Nearness is how a group would run near a gateway.
type Nearness struct {
	WithinMs       uint32 // 0: the group finds no room at any distance
	Hosts, Farther int    // measured within that limit, and beyond it
	RoundTripMs    uint32 // of the farthest host that the group would get
	Price          float64
}

// Price returns what a group would pay an hour on the best hosts; 0 if they lack room for it.
func (r *Ranking) Price(need *nomad.Need) float64 {
	return priceOf(need, chooseAll(need, r.Quotes))
}

// Near returns the lowest limit, from withinMs on, within which a group finds room.
func (r *Ranking) Near(need *nomad.Need, gateway string, withinMs uint32) Nearness {
	limits, measured := []uint32{withinMs}, 0
	for _, q := range r.Quotes {
		ms, ok := q.Location.RoundTripMs(gateway)
		if ok {
			measured++
		}
		if ms > withinMs && !slices.Contains(limits, ms) {
			limits = append(limits, ms)
		}
	}
	slices.Sort(limits)
	for _, limit := range limits {
		near := slices.DeleteFunc(slices.Clone(r.Quotes), func(q *Quote) bool {
			ms, ok := q.Location.RoundTripMs(gateway)
			return !ok || ms > limit
		})
		chosen := chooseAll(need, near)
		if chosen == nil {
			continue
		}
		n := Nearness{WithinMs: limit, Hosts: len(near), Farther: measured - len(near), Price: priceOf(need, chosen)}
		for _, q := range chosen {
			ms, _ := q.Location.RoundTripMs(gateway)
			n.RoundTripMs = max(n.RoundTripMs, ms)
		}
		return n
	}
	return Nearness{Farther: measured}
}

// chooseAll returns the hosts that a group's first tasks would get, or nil if any finds none.
func chooseAll(need *nomad.Need, quotes []*Quote) []*Quote {
	wanted := min(need.Active+need.Standby, shortlistCountMax)
	chosen, _ := choose(need, quotes, nil, wanted, 0)
	if len(chosen) < wanted {
		return nil
	}
	return chosen
}

func priceOf(need *nomad.Need, chosen []*Quote) (sum float64) {
	for i, q := range chosen {
		if i < need.Active {
			sum += q.Terms.Sum()
		} else {
			sum += q.Standby
		}
	}
	return sum
}
