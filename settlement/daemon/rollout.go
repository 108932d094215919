package daemon

import (
	"context"
	"log/slog"
	"sync"

	"github.com/joulecloud/joule/settlement/leader/rollout"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/witness"
)

// startRollout has this server look after members without a slot while it leads; stop ends it
// and waits.
func startRollout(ctx context.Context, n *node.Node, srv *server.Server, w *witness.Witness, allocs *nomad.Client, log *slog.Logger) (stop func()) {
	c := &rollout.Controller{Node: n, Nomad: allocs, Witness: w, Leads: n.Store().IsLeader, Tell: srv.Tell, Log: log}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	return func() { cancel(); wg.Wait() }
}
