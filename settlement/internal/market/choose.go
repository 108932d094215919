package market

import (
	"slices"

	"github.com/joulecloud/joule/settlement/nomad"
)

// chooser hands out places one at a time, much as Nomad would if it knew the ranking.
type chooser struct {
	need       *nomad.Need
	quotes     []*Quote
	onHost     map[string]int
	ofSupplier map[string]int
	distinct   map[string]int
	full       map[*Quote]bool
	unusedOnly bool // a spare is a host without any of the group's allocations
}

// choose returns a quote for each of wanted allocations, and up to spares other hosts. running has the
// nodes of the allocations that stay. Like Nomad, it gives a host a second allocation only after all have one.
func choose(need *nomad.Need, quotes []*Quote, running []*nomad.Node, wanted, spares int) (preferred, spare []*Quote) {
	c := &chooser{need: need, quotes: quotes, onHost: map[string]int{}, ofSupplier: map[string]int{}, distinct: map[string]int{}, full: map[*Quote]bool{}}
	for _, node := range running {
		need.Place(node, 1, c.distinct)
		c.count(node)
	}
	for len(preferred) < wanted {
		q := c.best()
		if q == nil {
			break
		}
		if need.Place(q.Node, 1, c.distinct) == 0 {
			c.full[q] = true
			continue
		}
		preferred = append(preferred, q)
		c.count(q.Node)
		c.full[q] = c.onHost[q.Node.Host] >= q.Room
	}

	c.full, c.unusedOnly = map[*Quote]bool{}, true
	for len(spare) < spares {
		q := c.best()
		if q == nil {
			break
		}
		spare = append(spare, q)
		c.count(q.Node)
		c.full[q] = true
	}
	return preferred, spare
}

func (c *chooser) count(node *nomad.Node) {
	c.onHost[node.Host]++
	if c.need.SpreadsSuppliers {
		c.ofSupplier[node.Supplier]++
	}
}

// best returns the first quote of those whose supplier and host have the fewest allocations, or nil.
func (c *chooser) best() (best *Quote) {
	var least []int
	for _, q := range c.quotes {
		if c.full[q] || c.unusedOnly && c.onHost[q.Node.Host] > 0 {
			continue
		}
		crowding := []int{q.tier(), c.ofSupplier[q.Node.Supplier], c.onHost[q.Node.Host]}
		if slices.Max(crowding) == 0 {
			return q
		}
		if best == nil || slices.Compare(crowding, least) < 0 {
			best, least = q, crowding
		}
	}
	return best
}
