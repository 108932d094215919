package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/courier"
	"github.com/joulecloud/joule/settlement/internal/examiner"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/notary"
	"github.com/joulecloud/joule/settlement/internal/queue"
	"github.com/joulecloud/joule/settlement/internal/reliability"
	"github.com/joulecloud/joule/settlement/internal/revive"
	"github.com/joulecloud/joule/settlement/internal/runs"
	"github.com/joulecloud/joule/settlement/internal/tenants"
	"github.com/joulecloud/joule/settlement/internal/volumes"
	"github.com/joulecloud/joule/settlement/leader"
	"github.com/joulecloud/joule/settlement/leader/capacity"
	"github.com/joulecloud/joule/settlement/leader/enforce"
	"github.com/joulecloud/joule/settlement/leader/evict"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/leader/notify"
	"github.com/joulecloud/joule/settlement/leader/payout"
	"github.com/joulecloud/joule/settlement/leader/rate/feed"
	"github.com/joulecloud/joule/settlement/leader/rollout"
	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/provision"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

// parts are the components of a server that its background work connects.
type parts struct {
	node      *node.Node
	agent     *cluster.Agent
	server    *server.Server
	witness   *witness.Witness
	directory *services.Directory
	nomad     nomadView
	tenants   *tenants.Tenants
	notary    *notary.Notary
	market    *market.Market
	starts    *reliability.Starts
	judge     *reliability.Judge
	runs      *runs.Records
	queue     *queue.Queue
	volumes   *volumes.Store // nil: the region has no bucket for them
	gpuRounds *examiner.GPURounds
	courier   courier.Courier
	failover  *failover.Controller // set by background
	log       *slog.Logger
}

// background returns the loops that every server runs beside its API. One of them runs
// the leader's duties.
func (p *parts) background(cfg *Config) ([]func(context.Context), error) {
	fines, err := cfg.Fines.enforcer()
	if err != nil {
		return nil, err
	}
	if cfg.enforce != nil {
		fines = *cfg.enforce
	}
	evictions, err := cfg.Failover.evictor()
	if err != nil {
		return nil, err
	}
	waiter, err := p.runWaiter(cfg.Failover)
	if err != nil {
		return nil, err
	}
	loop := leader.New(p.node.LeaderTerm)
	p.failover, err = failover.New(failover.Default(), failover.Deps{
		Node: p.node, Witness: p.witness, LeaderSince: loop.Since, HostsReturning: p.server.HostsReturning, VotersStableFor: p.agent.VotersStableFor, Notify: p.server.SendPlace,
		RoundTrip: p.agent.MajorityRoundTrip, ServingCost: market.ServingCost, FellSilent: p.judge.HostFellSilent,
		Ask: func(ctx context.Context, q []witness.Question) ([][]witness.Answer, int) {
			return p.agent.Terms(ctx, p.witness, q)
		},
	}, p.log)
	if err != nil {
		return nil, err
	}
	scaler := p.capacity()
	watch := silence.NewWatch(fines.Rules.MassPPM)
	evictor := evict.New(evictions, evict.Deps{Ledger: p.node, Witnesses: p.agent, Watch: watch, Nomad: waiter, LeaderSince: loop.Since,
		Heard: p.server.Heard, TermLeft: func(host uint32) time.Duration { return p.witness.TermLeft(ledger.HostID(host)) }}, p.log)
	enforcer := enforce.New(fines, enforce.Deps{Node: p.node, Witnesses: p.agent, Nomad: p.nomad, LeaderSince: loop.Since,
		Heard: p.server.Silent, InMassFailure: watch.InMassFailure}, p.log)
	rollouts := &rollout.Controller{Node: p.node, Nomad: p.nomad, Witness: p.witness, Tell: p.server.SendPlace, Log: p.log}
	p.directory.FollowJobs(&services.JobSource{Next: p.nomad.state.WatchServices().Next, Submit: p.node.Submit})
	payouts := payout.Requester{Node: p.node, Log: p.log}
	notifier := notify.Notifier{Node: p.node, News: p.server.UnfoldedOverview().News, Send: p.courier.Send, Log: p.log}

	duties := []leader.Duty{p.failover.Run, scaler.Run, evictor.Run, enforcer.Run, rollouts.Run, p.directory.OpenPools, payouts.Run, notifier.Run,
		p.server.CloseEndedLeases, p.tenants.Enforce}
	orphans := &enforce.Orphans{Node: p.node, Mirror: p.nomad.state, Nomad: p.nomad, Heard: p.server.Heard, IsCutOff: p.nomad.state.IsCutOff, Log: p.log}
	duties = append(duties, p.notary.SealWhenDue, orphans.Run, p.runs.Run, p.queue.Run)
	reviver := &revive.Reviver{View: p.nomad.state, Nomad: p.nomad.API(), IsCustomer: p.isActiveCustomer, Log: p.log}
	duties = append(duties, reviver.Run)
	duties = append(duties, p.marketDuties()...)
	if p.volumes != nil {
		duties = append(duties, p.volumes.Run)
	}
	if evictions.Purge {
		absences := &reliability.Absences{Ledger: p.node, View: p.nomad.state, Nomad: waiter, Heard: p.server.Heard, Log: p.log}
		duties = append(duties, absences.Run)
	}
	if cfg.Rate != nil {
		prices, err := p.rateFeed(cfg.Rate)
		if err != nil {
			return nil, fmt.Errorf("rate: %w", err)
		}
		duties = append(duties, p.afterRestore(cfg.DataDir, prices.Run))
	}

	p.agent.SetTermWitness(p.witness)
	p.agent.Witness(p.server.Silent)
	p.agent.SetController(p.failover)
	p.agent.SetSizes(scaler.Sized)
	followKeys := func(ctx context.Context) { p.directory.FollowAPIKeys(ctx, p.nomad.WatchAPIKeys().Next) }
	followRuns := func(ctx context.Context) { p.runs.Follow(ctx, p.nomad.state) }
	loops := []func(context.Context){p.nomad.state.Run, p.openWitness, p.directory.Run, followKeys, followRuns, evictor.Observe, p.tenants.Watch, p.starts.Run, p.gpuRounds.Run, func(ctx context.Context) { loop.Run(ctx, duties...) }}
	if p.volumes != nil {
		loops = append(loops, p.volumes.Watch)
	}
	return loops, nil
}

func (p *parts) services() []*services.Service {
	list, _, _ := p.directory.Services()
	return list
}

func (p *parts) isActiveCustomer(namespace string) (isActive bool) {
	_ = p.node.ReadHere(func(l *ledger.Ledger) { // fails only while the server ends
		customer, found := l.CustomerOfNamespace(namespace)
		isActive = found && customer.Status == ledger.CustomerActive
	})
	return isActive
}

func (p *parts) capacity() *capacity.Controller {
	return capacity.New(capacity.Deps{
		Node: p.node, Witness: p.witness, Jobs: p.nomad, Services: p.services, MostOf: p.tenants.MostOf,
		Demand: func(id ledger.PoolID) (capacity.Demand, bool) {
			d, known := p.server.Demand(id)
			return capacity.Demand{Load: capacity.Load{Now: d.Requests, Mean: d.Mean}, WebSockets: d.WebSockets, Leases: d.Leases}, known
		},
		DemandChanged: p.server.Demands(), DemandedPools: p.server.DemandedPools,
		Drain: p.directory.SetSurplus, Release: p.failover.SetSurplus,
	}, p.log)
}

func (p *parts) rateFeed(c *RateConfig) (*feed.Feed, error) {
	cfg, err := c.feed()
	if err != nil {
		return nil, err
	}
	return feed.New(cfg, rates{p.node}, p.log)
}

// afterRestore holds a duty back while the ledger of a server that was made for a restore is still empty.
func (p *parts) afterRestore(dataDir string, duty leader.Duty) leader.Duty {
	return func(ctx context.Context) {
		_, err := os.Stat(filepath.Join(dataDir, provision.RestoreMarker))
		for err == nil && p.node.Status().Block == 0 {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
		}
		duty(ctx)
	}
}

// openWitness lets this server acknowledge terms once it has caught up with the leader's
// log. Before that, it could miss that an epoch was suspended.
func (p *parts) openWitness(ctx context.Context) {
	for p.node.Read(ctx, func(*ledger.Ledger) error { return nil }) != nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	p.witness.Open()
}
