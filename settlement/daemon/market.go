package daemon

import (
	"context"
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/internal/examiner"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/reliability"
	"github.com/joulecloud/joule/settlement/leader"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

// MarketConfig is the market block of server.hcl: how hosts are measured. It should be the same on every server.
type MarketConfig struct {
	MeasureEvery       string `hcl:"measure_every,optional"`
	RequireMeasurement bool   `hcl:"require_measurement,optional"`
	RankGPUSpeed       bool   `hcl:"rank_gpu_speed,optional"`
}

// read returns the block's values. A nil block has every default.
func (c *MarketConfig) read() (every time.Duration, rules market.Rules, err error) {
	every = 24 * time.Hour
	if c == nil {
		return every, rules, nil
	}
	rules.RequireMeasurement, rules.RankGPUSpeed = c.RequireMeasurement, c.RankGPUSpeed
	if c.MeasureEvery != "" {
		every, err = time.ParseDuration(c.MeasureEvery)
	}
	switch {
	case err != nil || every != 0 && every < time.Minute:
		return 0, rules, fmt.Errorf("market.measure_every: want a duration of at least 1m, such as 24h, or 0s for never, got %q", c.MeasureEvery)
	case every == 0 && rules.RequireMeasurement:
		return 0, rules, fmt.Errorf("market.require_measurement: needs challenges, but measure_every is %q", c.MeasureEvery)
	}
	return every, rules, nil
}

// offlineAfter is the silence from which a host gets no new work.
const offlineAfter = 5 * time.Second

// openMarket makes the parts that measure, judge and rank hosts.
func (p *parts) openMarket(cfg *Config, sc *server.Config) error {
	every, rules, err := cfg.Market.read()
	if err != nil {
		return err
	}
	sc.Market, sc.Examiner = rules, examiner.New(every, p.node, p.log)
	sc.WarmImages, sc.CardKillers = &market.WarmImages{}, p.nomad.state.StoppedCardKillers
	p.gpuRounds = &examiner.GPURounds{Store: p.nomad.Client, HeldGPUs: p.heldGPUs, Log: p.log}
	sc.Examiner.GPURounds = p.gpuRounds
	p.starts = &reliability.Starts{State: p.nomad.state, Nomad: p.nomad.API(), Log: p.log}
	addressChangedAt := func(id ledger.HostID) time.Time { return p.server.AddressChangedAt(id) } // the server is made later
	p.judge = &reliability.Judge{Node: p.node, Starts: p.starts.Proved, Doubts: p.starts.Doubts, Hosts: p.nomad, AddressChangedAt: addressChangedAt, Log: p.log}
	online := func(id ledger.HostID) bool { return p.server.Silent(uint32(id)) < offlineAfter }
	ranker := market.Ranker{Rules: rules, Ledger: p.node, Online: online, FailedFor: p.starts.FailedFor, Suspects: p.starts.Suspects, Warm: sc.WarmImages}
	p.market = market.New(ranker, p.nomad.API(), p.nomad.state, p.log)
	return nil
}

func (p *parts) heldGPUs(host string) int {
	for _, node := range p.nomad.state.Hosts() {
		if node.Host == host {
			return int(node.HeldGPUs())
		}
	}
	return 0
}

// marketDuties returns the leader's duties in the market.
func (p *parts) marketDuties() []leader.Duty {
	steering := &market.Steering{Market: p.market, Managed: p.tenants.Managed}
	respreader := &reliability.Respreader{Ledger: p.node, Services: p.services, Log: p.log,
		Move: func(ctx context.Context, job nomad.JobID, alloc string) (bool, error) {
			if p.tenants.Managed(ctx) != nil { // package tenants reports it
				return false, nil
			}
			return p.market.SpreadOut(ctx, job, alloc)
		}}
	cards := &reliability.Cards{State: p.nomad.state, Stop: p.tenants.StopJob, Log: p.log}
	return []leader.Duty{steering.Run, p.judge.Run, respreader.Run, cards.Run}
}
