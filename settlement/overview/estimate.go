package overview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// quote is what one allocation of a group would cost on a host, in nUSD an hour.
type quote struct {
	node            *nomad.Node
	fit             nomad.Fit
	active, standby float64
}

// Estimate prices a job's groups, each as if it were alone.
func (o *Overview) Estimate(ctx context.Context, needs []*nomad.Need) (*joulev1.EstimateJobResponse, error) {
	nodes, err := o.askNodes()(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: only it knows which hosts have room", nomad.ErrUnreachable)
	}
	out := &joulev1.EstimateJobResponse{}
	for _, need := range needs {
		var fitting, quotes []quote
		ruledOut := map[string]int{}
		for _, node := range nodes {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if fit, why := need.On(node); why != "" {
				ruledOut[why]++
			} else {
				fitting = append(fitting, quote{node: node, fit: fit})
			}
		}
		if err := each(ctx, o, fitting, func(l *ledger.Ledger, q quote) {
			if why := q.price(l); why != "" {
				ruledOut[why]++
			} else {
				quotes = append(quotes, q)
			}
		}); err != nil {
			return nil, err
		}
		g := estimateGroup(need, quotes)
		for _, why := range slices.Sorted(maps.Keys(ruledOut)) {
			g.RuledOut = append(g.RuledOut, count(ruledOut[why], "host", "hosts")+" "+why)
		}
		out.Groups = append(out.Groups, g)
	}
	return out, nil
}

// price fills the costs in, or returns why the ledger would refuse the host.
func (q *quote) price(l *ledger.Ledger) (why string) {
	host, _ := l.Host(q.node.Host)
	if !host.HasOffer || l.Refused(host.ID) != "" {
		return "without prices or stake"
	}
	for _, t := range q.fit.Tasks {
		prices, cost := dimension.Prices{int64(host.Offer.Base), int64(host.Offer.CPU), 0, int64(host.Offer.Memory)}, 0.0
		for i, granted := range dimension.Granted(t.MilliCores, t.MemoryMiB, 0) {
			cost += float64(prices[i]) * float64(granted) / float64(dimension.Table[i].Grain)
		}
		for _, model := range t.Cards {
			price := int64(l.CardPrice(host.ID, model))
			cost, prices[dimension.GPU] = cost+float64(price), max(prices[dimension.GPU], price)
		}
		for i, price := range host.ExtraOffer {
			prices[dimension.Core+i] = int64(price)
		}
		for i, most := range t.MaxPrices {
			if limited := most > 0 || i >= dimension.Core && t.MaxPrices != (dimension.Prices{}); limited && prices[i] > most {
				return "more expensive than max_price." + dimension.Table[i].Name
			}
		}
		q.active += cost
		if t.Pooled {
			cost *= float64(host.StandbyPercent) / 100
		}
		q.standby += cost
	}
	return ""
}

func estimateGroup(need *nomad.Need, quotes []quote) *joulev1.GroupEstimate {
	g := &joulev1.GroupEstimate{Group: need.Group, Active: uint32(need.Active), Standby: uint32(need.Standby), MaxCount: uint32(need.MaxCount),
		Hosts: uint32(len(quotes)), Unchecked: need.Unchecked}
	slices.SortFunc(quotes, func(a, b quote) int {
		return cmp.Or(cmp.Compare(a.active, b.active), cmp.Compare(a.node.Host, b.node.Host))
	})
	wanted, room, cheapest, placed := need.Active+need.Standby, 0, 0.0, map[string]int{}
	for _, q := range quotes {
		n := need.Place(q.node, min(q.fit.Room, wanted-room), placed)
		active := min(n, max(need.Active-room, 0))
		room, cheapest = room+n, cheapest+float64(active)*q.active+float64(n-active)*q.standby
	}
	g.Room = uint32(room)
	if room == wanted {
		allOn := func(q quote) float64 { return float64(need.Active)*q.active + float64(need.Standby)*q.standby }
		median := (allOn(quotes[(len(quotes)-1)/2]) + allOn(quotes[len(quotes)/2])) / 2
		rounded := func(nusd float64) *int64 { return new(int64(min(math.Round(nusd), 1<<62))) }
		g.CheapestNusdPerHour, g.MedianNusdPerHour = rounded(cheapest), rounded(max(median, cheapest))
	}
	return g
}
