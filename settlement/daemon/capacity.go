package daemon

import (
	"context"
	"log/slog"
	"sync"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/leader/capacity"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

// startCapacity has this server give pools their size while it leads; stop ends it and waits.
func startCapacity(ctx context.Context, n *node.Node, agent *cluster.Agent, srv *server.Server, w *witness.Witness, d *services.Directory, moves *slots, jobs *nomad.Client, log *slog.Logger) (stop func()) {
	c := capacity.New(capacity.Deps{
		Node: n, Witness: w, Jobs: jobs, Leads: n.Store().IsLeader,
		Services: func() []*services.Service {
			list, _, _ := d.Services()
			return list
		},
		Demand: func(id ledger.PoolID) (capacity.Demand, bool) {
			asked, known := srv.Demand(id)
			return capacity.Demand{Load: capacity.Load{Now: asked.Requests, Mean: asked.Mean}, WebSockets: asked.WebSockets, Leases: asked.Leases}, known
		},
		Demands: srv.Demands(), DemandedPools: srv.DemandedPools,
		Spare: d.Rest, Rest: moves.c.Rest,
	}, log)
	agent.SetSizes(c.Sized)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	return func() { cancel(); wg.Wait() }
}
