package market

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// submitLag is how long a ranked job may take to appear in the mirror of Nomad.
	submitLag = 250 * time.Millisecond
	// claimMax bounds how long a claim waits for Nomad's scheduler.
	claimMax = time.Minute
)

// claims are the allocations that this server has steered to hosts, and that Nomad has yet to place.
// Without them, all jobs of a burst would be sent to the same free room.
type claims struct {
	mu   sync.Mutex
	list []claim
}

type claim struct {
	at   time.Time
	host string
	need *nomad.Need
	job  nomad.JobID
	had  int // the job's allocations on the host when it was ranked
}

// add claims the room of one allocation on each quote's host.
func (c *claims) add(g *groupState, quotes []*Quote, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range quotes {
		c.list = append(c.list, claim{at: now, host: q.Node.Host, need: g.need, job: g.job, had: q.Node.Jobs[g.job]})
	}
}

// subtract returns the hosts less the claimed room, and drops the claims that are settled. hosts must be sorted by name.
func (c *claims) subtract(hosts func() []*nomad.Node, isScheduling func(nomad.JobID) bool, now time.Time) []*nomad.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = slices.DeleteFunc(c.list, func(claim claim) bool {
		age := now.Sub(claim.at)
		return age > claimMax || age > submitLag && !isScheduling(claim.job)
	})
	nodes := hosts() // after the check above, so that they have the allocations of each dropped claim
	for _, claim := range c.list {
		i, found := slices.BinarySearchFunc(nodes, claim.host, func(n *nomad.Node, host string) int { return strings.Compare(n.Host, host) })
		// Nomad usually places all allocations of a submission at once, so one stands for all on its host.
		if found && nodes[i].Jobs[claim.job] <= claim.had {
			nodes[i] = claim.need.Taken(nodes[i])
		}
	}
	return nodes
}
