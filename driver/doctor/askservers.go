package doctor

import (
	"cmp"
	"context"

	"github.com/joulecloud/joule/driver/hostcall"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/internal/hostneeds"
)

// joinedNomadDir has the configuration of a Nomad client that `joule join` has set up.
const joinedNomadDir = "/etc/joule/nomad"

// askServers has a settlement server say whether Nomad places tasks here, for a supplier without a
// token of Nomad's. It returns false if none can.
func (e *examination) askServers(ctx context.Context) bool {
	cluster := e.cluster()
	if cluster == nil {
		return false
	}
	state, err := cluster.State(ctx)
	switch c := state.GetHost().GetCondition(); {
	case err != nil:
		return false
	case e.paused():
		e.none("node", "it gets no work during the pause")
	case state.TakesWork:
		e.ok("node", "the servers say that it gets work")
		e.checkTestTask(ctx, cluster)
	default:
		e.fail("node", cmp.Or(c.GetAdvice(), "try again in 30 seconds"), "the servers say that it gets no work: %s", cmp.Or(c.GetDetail(), c.GetSummary()))
	}
	return true
}

// failRefusedNode reports whether the settlement servers say that Nomad refuses this host. Its client is only told
// "Permission denied", and doesn't answer while it tries again.
func (e *examination) failRefusedNode(ctx context.Context) bool {
	cluster := e.cluster()
	if cluster == nil {
		return false
	}
	state, _ := cluster.State(ctx) // checkServers reports an error
	c := state.GetHost().GetCondition()
	if c.GetSummary() != hostneeds.RefusedByNomad {
		return false
	}
	e.fail("node", c.Advice, "the servers say that it gets no work: %s", c.Detail)
	return true
}

// cluster returns nil without the host's configuration or key.
func (e *examination) cluster() *hostcall.Caller {
	key, err := hostd.ReadKey(e.sys.path(e.cfg.DataDir))
	if !e.have || err != nil {
		return nil
	}
	cluster := &hostcall.Caller{Host: e.cfg.Host, Key: key, Servers: e.cfg.Servers}
	if e.cfg.CAFile != "" {
		cluster.CAFile = e.sys.path(e.cfg.CAFile)
	}
	return cluster
}

// checkTestTask reports a test task that hasn't passed. There may be none, since the operator has to pay for it.
func (e *examination) checkTestTask(ctx context.Context, cluster *hostcall.Caller) {
	const check, advice = "test task", "joule join  # tests the host, and explains a failure"
	task, err := hostcall.Call(ctx, cluster, hostcall.API.GetTestTask, cluster.Request("GetTestTask"))
	switch {
	case err != nil:
		e.warn(check, advice, "its outcome isn't known: %v", err)
	case task.State == "failed", task.State == "pending":
		e.fail(check, advice, "it hasn't passed: %s", task.Detail)
	case task.State == "none" && e.sys.exists(joinedNomadDir):
		e.warn(check, advice, "no passed test is on record; the servers forget one after some weeks")
	}
}
