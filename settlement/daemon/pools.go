package daemon

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/witness"
)

// readAgain is after how long a server that can't read up tries again.
const readAgain = 100 * time.Millisecond

// slots moves the slots of pools.
type slots struct {
	c    *failover.Controller
	stop func() // it waits
}

// moved is what metrics show.
func (s *slots) moved() map[string]failover.Moved { return s.c.Counts() }

// start has this server acknowledge the terms of pools' members once it has read up, and
// move slots while it leads.
func (s *slots) start(ctx context.Context, n *node.Node, agent *cluster.Agent, srv *server.Server, w *witness.Witness, log *slog.Logger) error {
	c, err := failover.New(failover.Default(), failover.Deps{
		Node: n, Witness: w, Leads: n.Store().IsLeader, Steady: agent.Steady, Tell: srv.Tell,
		Ask: func(ctx context.Context, q []witness.Question) ([][]witness.Answer, int) {
			return agent.Terms(ctx, w, q)
		},
	}, log)
	if err != nil {
		return err
	}
	agent.Acknowledges(w)
	agent.SetController(c)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for n.Read(ctx, func(*ledger.Ledger) error { return nil }) != nil {
			select {
			case <-ctx.Done():
				return
			case <-time.After(readAgain):
			}
		}
		w.Open()
	})
	wg.Go(func() { c.Run(ctx) })
	s.c, s.stop = c, func() { cancel(); wg.Wait() }
	return nil
}
