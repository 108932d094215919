package overview

import (
	"cmp"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/nomad"
)

// nearness says what it takes to run a group near each gateway. ranked is the group's own ranking.
func (o *Overview) nearness(need *nomad.Need, ranked *market.Ranking, nodes []*nomad.Node) (all []*joulev1.Nearness, err error) {
	if need.Location.Near != "" {
		anywhere := *need
		anywhere.Location.Near = ""
		ranked, err = o.ranker().Rank(&anywhere, nodes, "")
		if err != nil {
			return nil, err
		}
	}
	gateways := []string{need.Location.Near} // the job's own may be down
	for _, g := range o.src.Gateways() {
		gateways = append(gateways, g.Name)
	}
	slices.Sort(gateways)
	anywherePrice := wholeNUSD(ranked.Price(need))
	for _, gateway := range slices.Compact(gateways) {
		n := ranked.Near(need, gateway, cmp.Or(need.Location.WithinMs, nomad.DefaultWithinMs))
		if n.Hosts+n.Farther > 0 {
			all = append(all, &joulev1.Nearness{Gateway: gateway, WithinMs: n.WithinMs, Hosts: uint32(n.Hosts), FartherHosts: uint32(n.Farther),
				RoundTripMs: n.RoundTripMs, NusdPerHour: wholeNUSD(n.Price), AnywhereNusdPerHour: anywherePrice})
		}
	}
	return all, nil
}
