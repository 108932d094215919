package market

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A ranking of all hosts takes some microseconds for each. In a large market, a new group therefore ranks
// only the hosts with the lowest floors. A floor is the least that the group could cost on a host, and
// takes nanoseconds to compute from a price list. If the best quotes aren't above the floors of the
// other hosts, those hosts can't be better.
const (
	// largeMarket is the number of hosts from which they are preselected.
	largeMarket = 512
	// preselected is how many hosts are ranked, beyond those that the shortlist needs.
	preselected = 64
	// priceListAgeMax is how late a lower price may count. A higher one counts at once.
	priceListAgeMax = 5 * time.Second
	// floorSlack allows for rounding, so that hosts with equal prices pass.
	floorSlack = 1.0001
)

// priceList has a row for each node of the mirror, in the same order.
type priceList struct {
	at           time.Time
	rows         []priceRow
	assumedSpeed float64
}

type priceRow struct {
	host         string
	prices       dimension.Prices
	standbyShare float64
	penalty      float64 // infinite: the host gets no lease
	speed        float64 // 0: not measured
}

// currentPrices returns a recent price list, or makes one.
func (m *Market) currentPrices(nodes []*nomad.Node) (*priceList, error) {
	list := m.prices.Load()
	if list != nil && len(list.rows) == len(nodes) && time.Since(list.at) < priceListAgeMax {
		return list, nil
	}
	list = &priceList{at: time.Now(), rows: make([]priceRow, 0, len(nodes))}
	for chunk := range slices.Chunk(nodes, hostsPerRead) {
		err := m.Ledger.ReadHere(func(l *ledger.Ledger) {
			for _, node := range chunk {
				list.rows = append(list.rows, m.priceRowOf(l, node))
			}
		})
		if err != nil {
			return nil, err
		}
	}
	list.assumedSpeed = assumedSpeed(list.rows, func(row priceRow) float64 { return row.speed })
	m.prices.Store(list)
	return list, nil
}

func (m *Market) priceRowOf(l *ledger.Ledger, node *nomad.Node) priceRow {
	host, _ := l.Host(node.Host)
	record, _ := l.HostRecord(host.ID)
	row := priceRow{host: node.Host, prices: host.Offer.With(host.ExtraOffer), standbyShare: float64(host.StandbyPercent) / 100}
	if !host.HasOffer || host.Retired || record.Quarantine == ledger.Quarantined || l.Suspended(host.Supplier) || !m.Online(host.ID) {
		row.penalty = math.Inf(1)
		return row
	}
	row.penalty, _ = m.penalty(node, &record, l.Now())
	if record.MeasuredAt != 0 {
		row.speed = speedOf(&record)
	}
	return row
}

type floor struct {
	cost     float64
	row      int
	aboveCap bool // the job's price cap rules the host out
}

// floors returns the floors of a group without GPUs, lowest first. They must never be above Quote.Cost.
func (p *priceList) floors(need *nomad.Need) []floor {
	demands := need.Demands()
	active, standby := float64(need.Active), float64(need.Standby)
	floors := make([]floor, len(p.rows))
	for i := range p.rows {
		row := &p.rows[i]
		price := 0.0
		for _, demand := range demands {
			terms := termsOf(row.prices, demand, 0)
			price += terms.Sum()
		}
		mean := price * (active + standby*row.standbyShare) / (active + standby)
		floors[i] = floor{cost: max(mean, 1) * row.penalty / cmp.Or(row.speed, p.assumedSpeed), row: i, aboveCap: !need.Cap.Allows(price, 0)}
	}
	slices.SortFunc(floors, func(a, b floor) int { return cmp.Compare(a.cost, b.cost) })
	return floors
}

// cheapest returns count nodes with room and the lowest floors, and the lowest floor of the other nodes.
// It returns no nodes if too few have room, or if the list is of other nodes.
func (p *priceList) cheapest(need *nomad.Need, nodes []*nomad.Node, floors []floor, count int) (picked []*nomad.Node, next float64) {
	var fit nomad.Fit
	for _, f := range floors {
		node := nodes[f.row]
		if node.Host != p.rows[f.row].host {
			return nil, 0
		}
		if len(picked) == count {
			return picked, f.cost
		}
		if need.FitOn(node, &fit) == "" {
			picked = append(picked, node)
		}
	}
	return nil, 0
}

// preselect is propose for a new group in a large market. It returns nil if all hosts must be ranked.
func (m *Market) preselect(g *groupState, nodes []*nomad.Node) (*proposal, error) {
	if len(nodes) < largeMarket || len(g.live) > 0 || len(cachedOf(g)) > 0 || g.need.WantsGPUs() || len(g.spoilers) > 0 {
		return nil, nil
	}
	list, err := m.currentPrices(nodes)
	if err != nil {
		return nil, err
	}
	count, spares := g.need.Active+g.need.Standby, g.spares()
	floors := list.floors(g.need)
	picked, next := list.cheapest(g.need, nodes, floors, count+spares+preselected)
	ranking, err := m.rank(g.need, picked, g.job.Namespace, rankOptions{assumedSpeed: list.assumedSpeed})
	if err != nil {
		return nil, err
	}
	ranking.Quotes = slices.DeleteFunc(ranking.Quotes, func(q *Quote) bool { return q.Demoted != "" || q.Cost > floorSlack*next })
	p := &proposal{ranking: ranking, market: nodes, located: !g.need.Location.Anywhere()}
	p.capped = len(ranking.AboveCap) > 0 || slices.ContainsFunc(floors, func(f floor) bool { return f.aboveCap })
	p.preferred, p.spare = choose(g.need, ranking.Quotes, nil, count, spares)
	if len(hostsOf(ranking.Quotes)) <= count+spares || countApart(g.need, slices.Concat(p.preferred, p.spare)) < count+spares {
		return nil, nil
	}
	return p, nil
}

// countApart counts the quotes' hosts, or their suppliers if the group is spread over those. If two
// quotes share a host or supplier, a full ranking might choose another host.
func countApart(need *nomad.Need, quotes []*Quote) int {
	seen := map[string]bool{}
	for _, q := range quotes {
		if need.SpreadsSuppliers {
			seen[q.Node.Supplier] = true
		} else {
			seen[q.Node.Host] = true
		}
	}
	return len(seen)
}
