package market

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// smallMarket is the most nodes for which each submission waits for a listing. In a larger
	// market, submissions use the last listing while the next is fetched.
	smallMarket = 100
	// restFactor keeps the listings of a large market to a tenth of the time.
	restFactor = 10
	// staleAfter is the age from which a listing isn't used.
	staleAfter = time.Minute
	// placementLag is how long Nomad may take to place a job.
	placementLag = 250 * time.Millisecond
)

// inventory is the free room on all nodes, less what this server has just steered to them.
type inventory struct {
	list func(context.Context) ([]nomad.Node, error)

	mu      sync.Mutex
	nodes   []*nomad.Node // sorted by host; nodes are replaced, never changed
	listed  time.Time     // when the listing began
	took    time.Duration
	err     error
	listing chan struct{} // closed when the running listing ends; nil: none runs
	claims  []claim
}

// claim is an allocation that Nomad is about to place.
type claim struct {
	at   time.Time
	host string
	need *nomad.Need
	job  nomad.JobID
	had  int // the job's allocations on the host, in the listing that it was ranked on
}

// current returns the nodes.
func (v *inventory) current(ctx context.Context) ([]*nomad.Node, error) {
	v.mu.Lock()
	age := time.Since(v.listed)
	mustWait := len(v.nodes) <= smallMarket || age > staleAfter+v.took
	if v.listing == nil && (mustWait || age > restFactor*v.took) {
		v.listing = make(chan struct{})
		delay := placementLag // a large listing would take Nomad's time from the job that is being submitted
		if mustWait {
			delay = 0
		}
		time.AfterFunc(delay, func() { v.fetch(context.WithoutCancel(ctx)) })
	}
	listing := v.listing
	v.mu.Unlock()

	if mustWait {
		select {
		case <-listing:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if mustWait && v.err != nil {
		return nil, v.err
	}
	return slices.Clone(v.nodes), nil
}

func (v *inventory) fetch(ctx context.Context) {
	began := time.Now()
	listed, err := v.list(ctx)
	nodes := make([]*nomad.Node, len(listed))
	for i := range listed {
		nodes[i] = &listed[i]
	}
	slices.SortFunc(nodes, func(a, b *nomad.Node) int { return compareHost(a, b.Host) })

	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.listing)
	v.listing, v.err = nil, err
	if err != nil {
		return
	}
	v.nodes, v.listed, v.took = nodes, began, time.Since(began)
	v.claims = slices.DeleteFunc(v.claims, func(c claim) bool { return c.at.Before(began.Add(-placementLag)) || v.isListed(c) })
	for _, c := range v.claims {
		v.subtract(c)
	}
}

func compareHost(node *nomad.Node, host string) int { return strings.Compare(node.Host, host) }

// claim takes the room of one allocation from each quote's host, until a listing shows the allocations.
func (v *inventory) claim(g *groupState, quotes []*Quote) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, q := range quotes {
		c := claim{at: time.Now(), host: q.Node.Host, need: g.need, job: g.job, had: q.Node.Jobs[g.job]}
		v.claims = append(v.claims, c)
		v.subtract(c)
	}
}

// isListed reports whether the listing has a claim's allocation already. Nomad usually places all
// allocations of a submission at once, so one stands for all on its host.
func (v *inventory) isListed(c claim) bool {
	i, found := slices.BinarySearchFunc(v.nodes, c.host, compareHost)
	return found && v.nodes[i].Jobs[c.job] > c.had
}

func (v *inventory) subtract(c claim) {
	if i, found := slices.BinarySearchFunc(v.nodes, c.host, compareHost); found {
		v.nodes[i] = c.need.Taken(v.nodes[i])
	}
}
