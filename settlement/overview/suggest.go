package overview

import (
	"context"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const suggestionsMax = 50

// Reporter answers GetReport for all suppliers.
type Reporter func(context.Context, *joulev1.GetReportRequest) (*joulev1.GetReportResponse, error)

// Suggestions compares the prices and the last week's use of a supplier's hosts, or of the named one,
// with those of similar hosts.
func (o *Overview) Suggestions(ctx context.Context, supplier, name string, report Reporter) (*joulev1.SuggestOffersResponse, error) {
	page, err := o.Hosts(ctx, supplier, name, Page{Size: suggestionsMax})
	if err != nil {
		return nil, err
	}
	week, err := o.lastWeek(ctx, report)
	if err != nil {
		return nil, err
	}
	out, nodes := &joulev1.SuggestOffersResponse{More: page.More}, o.knownNodes(ctx)
	for _, h := range page.Hosts {
		s := &joulev1.OfferSuggestion{Host: h}
		out.Suggestions = append(out.Suggestions, s)
		if nodes[h.Name] == nil {
			s.InUsePpm = week.inUsePPM(&nomad.Node{Host: h.Name})
			continue
		}
		var own ledger.Host
		if err := o.src.Node.ReadHere(func(l *ledger.Ledger) { own, _ = l.Host(h.Name) }); err != nil {
			return nil, err
		}
		h.Comparisons = nil
		similar, err := o.compare(ctx, &own, nodes, h)
		if err != nil {
			return nil, err
		}
		s.InUsePpm = week.inUsePPM(nodes[h.Name])
		if len(similar) > 0 {
			s.SimilarInUsePpm = new(week.inUsePPM(similar...))
		}
	}
	return out, nil
}

// hostUsage is what each host was used for in a period.
type hostUsage struct {
	periodMs uint64
	byHost   map[string]*joulev1.Totals
}

func (o *Overview) lastWeek(ctx context.Context, report Reporter) (hostUsage, error) {
	now := o.src.Now().UTC()
	first := now.Truncate(day).Add(-6 * day)
	sums, err := report(ctx, &joulev1.GetReportRequest{FirstDay: first.Format(time.DateOnly), By: []string{"host"}})
	u := hostUsage{periodMs: uint64(now.Sub(first).Milliseconds()), byHost: map[string]*joulev1.Totals{}}
	for _, row := range sums.GetRows() {
		u.byHost[row.Host] = row.GetSums().GetUsage()
	}
	return u, err
}

// inUsePPM returns the mean share of the period in which the hosts' GPUs were held. For a host
// without GPUs it adds its tasks' times up, since reports don't know which ran side by side.
func (u hostUsage) inUsePPM(hosts ...*nomad.Node) uint32 {
	var sum uint64
	for _, n := range hosts {
		ms := u.byHost[n.Host].GetWallMs()
		if n.GPUs > 0 {
			ms = u.byHost[n.Host].GetGpuMs() / uint64(n.GPUs)
		}
		sum += min(ms, u.periodMs) * 1_000_000 / u.periodMs
	}
	return uint32(sum / uint64(len(hosts)))
}
