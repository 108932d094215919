package overview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/cuda"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// rankingRows is how many hosts of a ranking are shown.
	rankingRows = 10
	// standingRows is how many of a supplier's hosts are shown.
	standingRows = 200
)

// ranker returns the ranker that placement uses, but for what it knows of single customers.
func (o *Overview) ranker() *market.Ranker {
	online := func(id ledger.HostID) bool {
		silent, _ := o.src.Heard(uint32(id))
		return silent < silentAfter
	}
	return &market.Ranker{Rules: o.src.Market, Ledger: o.src.Node, Online: online, Warm: o.src.WarmImages}
}

// errRoomUnknown hides Nomad's errors, which may contain its address.
var errRoomUnknown = fmt.Errorf("%w: only it knows which hosts have room", nomad.ErrUnreachable)

// sampleTask returns the need of one task. gpuPattern is a regular expression; "" asks for no GPU.
func sampleTask(cores, memoryMiB int, gpuPattern string) *nomad.Need {
	task := api.NewTask("sample", "joule").Require(&api.Resources{Cores: &cores, MemoryMB: &memoryMiB})
	task.Config = map[string]any{"image": "sample"}
	if gpuPattern != "" {
		model := api.NewConstraint("${device.model}", api.ConstraintRegex, gpuPattern)
		task.Resources.Devices = []*api.RequestedDevice{{Name: "gpu", Constraints: []*api.Constraint{model}}}
	}
	need, _ := nomad.NeedOf(&api.Job{}, api.NewTaskGroup("sample", 1).AddTask(task)) // this job has no terms that could be wrong
	return need
}

// Market returns what is on offer, and how a supplier's hosts stand.
func (o *Overview) Market(ctx context.Context, r *joulev1.GetMarketRequest) (*joulev1.GetMarketResponse, error) {
	location, err := nomad.ParseLocation(r.Near, r.Within, r.Country)
	if err != nil {
		return nil, &ledger.Error{Code: ledger.CodeInvalid, Msg: err.Error()}
	}
	byHost, err := o.askNodes()(ctx)
	if err != nil {
		return nil, errRoomUnknown
	}
	pattern := ""
	if r.GpuModel == "any" {
		pattern = "."
	} else if r.GpuModel != "" {
		pattern = cuda.ModelPattern(r.GpuModel)
	}
	need, nodes := sampleTask(int(cmp.Or(r.Cores, 1)), int(cmp.Or(r.MemoryMib, 1024)), pattern), slices.Collect(maps.Values(byHost))
	need.Location = location
	best, err := o.ranker().Rank(need, nodes, "")
	if err != nil {
		return nil, err
	}
	out := &joulev1.GetMarketResponse{Ranking: bestCosts(best.Quotes, location.Near)}
	out.Gateways, err = o.nearness(need, best, nodes)
	if err != nil {
		return nil, err
	}
	segments, err := o.segments(byHost)
	if err != nil {
		return nil, err
	}
	for _, model := range slices.Sorted(maps.Keys(segments)) {
		for _, class := range []ledger.Class{ledger.ClassCrowd, ledger.ClassDatacenter} {
			quotes := slices.DeleteFunc(slices.Clone(segments[model]), func(q *market.Quote) bool { return q.Host.Class != class })
			if len(quotes) > 0 {
				out.Offers = append(out.Offers, o.offerOf(model, quotes, byHost))
			}
		}
	}
	if r.Supplier != "" {
		out.Own, err = o.standings(ctx, r.Supplier, segments, byHost)
		out.MoreOwn = len(out.Own) > standingRows
		out.Own = out.Own[:min(len(out.Own), standingRows)]
	}
	return out, err
}

// segments ranks the hosts of each GPU model, and with "" those without a GPU. Full hosts are ranked too.
func (o *Overview) segments(byHost map[string]*nomad.Node) (map[string][]*market.Quote, error) {
	nodes := map[string][]*nomad.Node{}
	for _, node := range byHost {
		empty := node.Emptied()
		_, _, models := empty.Free()
		if len(models) == 0 {
			models = []string{""}
		}
		slices.Sort(models)
		for _, model := range slices.Compact(models) {
			nodes[model] = append(nodes[model], empty)
		}
	}
	segments := map[string][]*market.Quote{}
	for model, list := range nodes {
		pattern := ""
		if model != "" {
			pattern = "^" + regexp.QuoteMeta(model) + "$"
		}
		ranked, err := o.ranker().Rank(sampleTask(1, 1024, pattern), list, "")
		if err != nil {
			return nil, err
		}
		segments[model] = ranked.Quotes
	}
	return segments, nil
}

func (o *Overview) offerOf(model string, quotes []*market.Quote, byHost map[string]*nomad.Node) *joulev1.MarketOffer {
	out := &joulev1.MarketOffer{GpuModel: phrase(model), Class: classNames[quotes[0].Host.Class], Hosts: uint32(len(quotes))}
	var prices, speeds, reliabilities []float64
	var freeMilliCores int64
	for _, q := range quotes {
		milliCores, memoryMiB, cards := byHost[q.Host.Name].Free()
		freeMilliCores += milliCores
		out.FreeMemoryMib += uint64(memoryMiB)
		out.FreeGpus += uint32(len(slices.DeleteFunc(cards, func(card string) bool { return card != model })))
		prices = append(prices, q.Terms.Sum()/q.Speed)
		reliabilities = append(reliabilities, market.Reliability(&q.Record, o.now()))
		if q.Measured() {
			speeds = append(speeds, float64(q.Record.Speed)/ledger.ReferenceSpeed)
		}
	}
	out.FreeCores, out.MeasuredHosts = uint32(freeMilliCores/1000), uint32(len(speeds))
	out.LowestNusdPerHour, out.MedianNusdPerHour = wholeNUSD(slices.Min(prices)), wholeNUSD(market.Median(prices))
	out.MedianSpeed, out.MedianReliability = market.Median(speeds), market.Median(reliabilities)
	addGPUMeasurements(out, model, quotes)
	return out
}

// addGPUMeasurements sets what the cards of a model claim beside what they have shown.
func addGPUMeasurements(out *joulev1.MarketOffer, model string, quotes []*market.Quote) {
	var claimed, shown, speeds []float64
	for _, q := range quotes {
		result, cards := q.Node.Measurement(model)
		out.Gpus += uint32(cards)
		claimed = append(claimed, float64(result.ClaimedMiB))
		if result.Cards > 0 {
			out.MeasuredGpus += uint32(min(result.Cards, cards))
			shown, speeds = append(shown, float64(result.MemoryMiB)), append(speeds, float64(result.GBPerSecond))
		}
	}
	out.GpuClaimedMib, out.GpuMeasuredMib, out.GpuGbPerSecond = uint32(market.Median(claimed)), uint32(market.Median(shown)), uint32(market.Median(speeds))
}

func wholeNUSD(nusd float64) int64 { return int64(min(math.Round(nusd), 1<<62)) }

// bestCosts gives the round trips to a gateway, unless that is "".
func bestCosts(quotes []*market.Quote, gateway string) (costs []*joulev1.HostCost) {
	for i, q := range quotes[:min(len(quotes), rankingRows)] {
		cost := hostCost(i+1, q)
		cost.RoundTripMs, _ = q.Location.RoundTripMs(gateway)
		costs = append(costs, cost)
	}
	return costs
}

func hostCost(rank int, q *market.Quote) *joulev1.HostCost {
	out := &joulev1.HostCost{Rank: uint32(rank), Host: q.Host.Name, Supplier: q.Supplier, Class: classNames[q.Host.Class],
		PriceNusdPerHour: wholeNUSD(q.Terms.Sum()), StandbyNusdPerHour: wholeNUSD(q.Standby),
		Speed: q.Speed, Measured: q.GPUCompared || q.Measured() && len(q.Fit.Tasks[0].Cards) == 0, Pace: q.Pace, Penalty: q.Penalty,
		CostNusdPerHour: wholeNUSD(q.Cost), Demoted: q.Demoted,
		DownloadMbit: uint32(q.Node.DownloadMbit), WaitSeconds: uint32(q.Wait.Seconds()), HasImage: q.HasImage}
	for i, term := range q.Terms {
		if term > 0 {
			out.Terms = append(out.Terms, &joulev1.PriceTerm{Dimension: dimension.Table[i].Name, NusdPerHour: wholeNUSD(term)})
		}
	}
	return out
}
