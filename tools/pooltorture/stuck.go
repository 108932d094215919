package pooltorture

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// trouble is a way in which Nomad clients of version 1.6 neither run an allocation nor end it.
type trouble int

const (
	noTrouble trouble = iota
	// deadPlugin: the plugin was killed while the task was between two starts, and the client
	// goes on with the dead one until it is restarted itself.
	deadPlugin
	// neverBegun: the client was killed while it removed the allocation. After its restart it accepts the
	// allocation again but never calls the driver. Stopping it gets it replaced.
	neverBegun
)

// pluginGone is the task event that a client repeats while its plugin is dead.
const pluginGone = "plugin is shut down"

// whyStuck reports why a Nomad client is stuck on an allocation: it received a task and
// never started it, or it lost the driver plugin. Otherwise it returns noTrouble.
func whyStuck(a *api.AllocationListStub, now time.Time) trouble {
	if a.ClientStatus != api.AllocClientStatusPending && a.ClientStatus != api.AllocClientStatusRunning {
		return noTrouble
	}
	meant := a.DesiredStatus == api.AllocDesiredStatusRun
	for _, t := range a.TaskStates {
		if n := len(t.Events); n > 0 && meant {
			if last := t.Events[n-1]; last.Type == api.TaskReceived && now.Sub(time.Unix(0, last.Time)) > stuckAfter/2 {
				return neverBegun
			}
		}
		if t.State == "running" && meant {
			continue
		}
		for _, e := range t.Events {
			if strings.Contains(e.DisplayMessage, pluginGone) {
				return deadPlugin
			}
		}
	}
	return noTrouble
}

// repairStuckClients stops the allocations or restarts the Nomad clients that hang, as an operator would.
func (r *run) repairStuckClients(ctx context.Context) (err error) {
	dead := map[string]string{} // allocations, by their host
	for _, p := range pools {
		q := (&api.QueryOptions{Namespace: customer}).WithContext(ctx)
		list, _, err := r.cluster.NomadAPI.Jobs().Allocations(p.Name, false, q)
		if err != nil {
			return err
		}
		for _, a := range list {
			switch whyStuck(a, time.Now()) {
			case deadPlugin:
				dead[a.NodeName] = a.ID
			case neverBegun:
				if _, err := r.cluster.NomadAPI.Allocations().Stop(&api.Allocation{ID: a.ID}, q); err != nil {
					return err
				}
				r.stuck++
				r.logf("%s: its Nomad client never began with allocation %.8s, which was stopped", a.NodeName, a.ID)
			}
		}
	}
	for _, t := range r.hosts {
		alloc, ok := dead[t.name]
		if !ok {
			continue
		}
		f := check.Fault{What: "agent restarted", From: clock()}
		_ = t.host.Agent.Stop(15 * time.Second) // one that doesn't end by itself is killed
		err = errors.Join(err, t.host.Agent.Start())
		f.Until = clock()
		r.mu.Lock()
		r.faults = append(r.faults, f)
		r.mu.Unlock()
		r.stuck++
		r.logf("%s: its Nomad client hung with allocation %.8s and a dead plugin, and was restarted", t.name, alloc)
	}
	return err
}
