package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/leader/evict"
	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/witness"
)

// FailoverConfig is the failover block of server.hcl: when a host is gone, and what
// the leader does then. It should be the same on every server.
type FailoverConfig struct {
	LostAfter string `hcl:"lost_after,optional"` // the silence after which a host is gone; 5s in a datacenter, 10s in the crowd
	Purge     *bool  `hcl:"purge,optional"`      // its node is purged, so that Nomad replaces its work at once; true
}

// lostAfterMin is long enough to tell a host that is silent from many at once.
const lostAfterMin = silence.Quiet + 2*time.Second

// evictor returns the configuration of the evictor, or what is wrong with the block.
func (c *FailoverConfig) evictor() (evict.Config, error) {
	cfg := evict.Default()
	if c == nil {
		return cfg, nil
	}
	if c.LostAfter != "" {
		d, err := time.ParseDuration(c.LostAfter)
		if err != nil || d < lostAfterMin {
			return cfg, fmt.Errorf("failover: lost_after: want a duration of at least %s such as 10s, got %q", lostAfterMin, c.LostAfter)
		}
		cfg.Datacenter, cfg.Crowd = d, d
	}
	if c.Purge != nil {
		cfg.Purge = *c.Purge
	}
	return cfg, nil
}

// startEvictor lets the leader have Nomad replace the work of hosts that are gone;
// stop ends it and waits.
func startEvictor(ctx context.Context, cfg evict.Config, watch *silence.Watch, n *node.Node, agent *cluster.Agent, srv *server.Server,
	w *witness.Witness, allocs *nomad.Client, log *slog.Logger) (stop func()) {
	e := evict.New(cfg, evict.Deps{Ledger: n, Witnesses: agent, Watch: watch, Nomad: allocs, Leads: n.Store().IsLeader, Heard: srv.Heard,
		Within: func(host uint32) time.Duration { return w.Within(ledger.HostID(host)) }}, log)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { e.Run(ctx) })
	return func() { cancel(); wg.Wait() }
}
