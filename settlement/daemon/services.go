package daemon

import (
	"context"
	"log/slog"
	"sync"

	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

// startServices has this server know which pools serve users; stop ends it and waits.
func startServices(ctx context.Context, n *node.Node, w *witness.Witness, allocs *nomad.Client, log *slog.Logger) (d *services.Directory, stop func()) {
	d = services.New(n, w, allocs, log)
	d.FollowJobs(&services.JobSource{Next: allocs.WatchJobs().Next, Leads: n.Store().IsLeader, Submit: n.Submit})
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { d.Run(ctx) })
	return d, func() { cancel(); wg.Wait() }
}
