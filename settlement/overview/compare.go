package overview

import (
	"context"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// rivals is what the hosts that are like one host ask: those of its class that take work.
type rivals struct {
	similar []*nomad.Node            // that have the same GPU models
	asked   [dimension.Count][]int64 // by those
	cards   map[string][]int64       // for each of the host's models, by all that have it
	own     map[string]int64         // by the host, for each of its models
}

// modelsOf undoes how the driver joins the models of a host's cards.
func modelsOf(n *nomad.Node) []string {
	if n.GPUModel == "" {
		return nil
	}
	return strings.Split(n.GPUModel, ", ")
}

func (o *Overview) rivalsOf(ctx context.Context, own *ledger.Host, nodes map[string]*nomad.Node) (*rivals, error) {
	m, models := &rivals{cards: map[string][]int64{}, own: map[string]int64{}}, modelsOf(nodes[own.Name])
	return m, o.eachHost(ctx, 0, 0, nodes, func(l *ledger.Ledger, h *host) bool {
		rival := (h.state == hostWorks || h.state == hostReady) && h.ID != own.ID && h.Class == own.Class
		for _, model := range models {
			if h.ID == own.ID {
				m.own[model] = int64(l.CardPrice(h.ID, model))
			} else if rival && slices.Contains(modelsOf(h.node), model) {
				m.cards[model] = append(m.cards[model], int64(l.CardPrice(h.ID, model)))
			}
		}
		if rival && h.node.GPUModel == nodes[own.Name].GPUModel {
			m.similar = append(m.similar, h.node)
			for i, price := range h.Offer.With(h.ExtraOffer) {
				m.asked[i] = append(m.asked[i], price)
			}
		}
		return true
	})
}

// compare adds what similar hosts ask, and returns those with the same GPU models.
func (o *Overview) compare(ctx context.Context, own *ledger.Host, nodes map[string]*nomad.Node, out *joulev1.HostSummary) ([]*nomad.Node, error) {
	m, err := o.rivalsOf(ctx, own, nodes)
	if err != nil {
		return nil, err
	}
	add := func(i int, model string, price int64, others []int64) {
		n := len(others)
		slices.Sort(others)
		if n == 0 || max(price, others[n-1]) == 0 {
			return
		}
		low, high := others[(n-1)/2], others[n/2]
		out.Comparisons = append(out.Comparisons, &joulev1.PriceComparison{Dimension: dimension.Table[i].Name, GpuModel: phrase(model), Own: price,
			Lowest: others[0], Median: low + (high-low)/2, Highest: others[n-1]})
	}
	node := nodes[own.Name]
	for i, price := range own.Offer.With(own.ExtraOffer) {
		if i != dimension.GPU {
			add(i, "", price, m.asked[i])
			continue
		}
		for _, model := range modelsOf(node) {
			add(i, model, m.own[model], m.cards[model])
		}
	}
	switch hosts := count(len(m.similar), "other "+out.Class+" host", "other "+out.Class+" hosts"); {
	case len(m.similar) > 0 && node.GPUModel == "":
		out.Similar = hosts + " without a GPU"
	case len(m.similar) > 0:
		out.Similar = hosts + " with " + phrase(node.GPUModel)
	case len(out.Comparisons) > 0:
		out.Similar = "other " + out.Class + " hosts with one of its GPU models"
	}
	return m.similar, nil
}

// GPUPrices returns a host's prices by model; nil if it has none.
func GPUPrices(l *ledger.Ledger, host ledger.HostID) *joulev1.GpuPrices {
	var models []*joulev1.GpuPrice
	for _, p := range l.GPUPrices(host) {
		models = append(models, &joulev1.GpuPrice{Model: p.Model, GpuNusdPerHour: int64(p.Price)})
	}
	if models == nil {
		return nil
	}
	return &joulev1.GpuPrices{Models: models}
}
