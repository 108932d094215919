package nomad

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
)

// Rollout is what a job says about starting and stopping a member of its pool. Nomad tells
// none of it to a driver, so the host gets it with the lease.
type Rollout struct {
	AwaitReady  bool          // Nomad judges the allocation's health, and must not see the task start before it is ready
	MinHealthy  time.Duration // how long Nomad must then see it run
	Trial       bool          // it is of a new version, which runs unfrozen for that time
	Start       time.Duration // how long it may take to get ready
	KillTimeout time.Duration
	Overtime    time.Duration // how long it may run without a slot, in one stretch
	Note        string        // why the job's deployments aren't safe; "": they are
}

const (
	// OvertimeLeast is the Overtime of a job that asks for no longer start.
	OvertimeLeast = 30 * time.Minute

	// Nomad's defaults.
	healthyDeadlineDefault = 5 * time.Minute
	killTimeoutDefault     = 5 * time.Second
)

func valueOr[T any](p *T, missing T) T {
	if p == nil {
		return missing
	}
	return *p
}

// startTime is how long a group's tasks may take to get ready.
func startTime(g *api.TaskGroup) time.Duration {
	if d := valueOr(valueOr(g.Update, api.UpdateStrategy{}).HealthyDeadline, 0); d > 0 {
		return d
	}
	return healthyDeadlineDefault
}

// rolloutOf reads the rollout of an allocation's task that has a pool.
func rolloutOf(alloc *api.Allocation, task *api.Task) Rollout {
	g := groupOf(alloc.Job, alloc.TaskGroup)
	r := Rollout{Start: startTime(g), KillTimeout: valueOr(task.KillTimeout, killTimeoutDefault)}
	r.Overtime = max(OvertimeLeast, 2*r.Start)
	if valueOr(alloc.Job.Type, "") != api.JobTypeService || alloc.DeploymentStatus != nil && valueOr(alloc.DeploymentStatus.Healthy, false) {
		return r
	}
	update := valueOr(g.Update, api.UpdateStrategy{})
	deployed := alloc.DeploymentID != ""
	if deployed && valueOr(update.HealthCheck, "") == "manual" {
		return r
	}
	if name := neededPoststart(g, task); name != "" {
		r.Note = fmt.Sprintf("deployments don't wait until this task is ready, since it may need the poststart task %q for that: remove that task's lifecycle block, or make it a sidecar and use ready_http", name)
		return r
	}
	r.AwaitReady = true
	if deployed {
		r.MinHealthy, r.Trial = valueOr(update.MinHealthyTime, 0), valueOr(alloc.Job.Version, 0) > 0
	} else { // a drain waits for it
		r.MinHealthy = valueOr(valueOr(g.Migrate, api.MigrateStrategy{}).MinHealthyTime, 0)
	}
	parallel := valueOr(update.MaxParallel, 0)
	if task.Config["service"] != nil && valueOr(update.Canary, 0) == 0 && (parallel == 0 || parallel >= valueOr(g.Count, 0)) {
		r.Note = "in a deployment Nomad stops all of this group's tasks before it starts a new one, and requests wait: update { max_parallel = 1, canary = 1, auto_promote = true } avoids that"
	}
	return r
}

// neededPoststart names a poststart task without which the pool's task may never get ready;
// "": there is none. Nomad runs such a task only after the start, which therefore can't wait.
func neededPoststart(g *api.TaskGroup, task *api.Task) string {
	pool, _ := singleBlock(task.Config["pool"])
	byFile := pool["ready_file"] != nil
	probed := byFile || pool["ready_http"] != nil || pool["ready_log"] != nil
	for _, t := range g.Tasks {
		if l := t.Lifecycle; t != task && probed && l != nil && l.Hook == api.TaskLifecycleHookPoststart && (!l.Sidecar || byFile) {
			return t.Name
		}
	}
	return ""
}

// placedByScaling says whether an allocation comes of a change of its group's count alone.
// Nomad scales no further until such an allocation is healthy, and no old task waits for it.
func (c *Client) placedByScaling(ctx context.Context, alloc *api.Allocation) bool {
	if alloc.PreviousAllocation != "" || alloc.DeploymentStatus != nil && alloc.DeploymentStatus.Canary {
		return false
	}
	status, _, err := c.api.Jobs().ScaleStatus(alloc.JobID, (&api.QueryOptions{Namespace: alloc.Namespace}).WithContext(ctx))
	if err != nil {
		return false // waiting is the safe choice
	}
	// After a failed deployment, a new count also goes on replacing the old version's tasks.
	group := status.TaskGroups[alloc.TaskGroup]
	return group.Unhealthy == 0 && slices.ContainsFunc(group.Events, func(e api.ScalingEvent) bool { return valueOr(e.EvalID, "") == alloc.EvalID })
}

// Member looks up whether Nomad still wants a pool's task to run, and its rollout.
func (c *Client) Member(ctx context.Context, allocID, task string) (_ Rollout, isWanted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	alloc, _, err := c.api.Allocations().Info(allocID, (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx))
	if err != nil {
		if err = lookupError(err, "allocation", allocID); errors.Is(err, ErrNoAllocation) {
			return Rollout{}, false, nil
		}
		return Rollout{}, false, err
	}
	spec := findTask(alloc, task)
	if spec == nil {
		return Rollout{}, false, nil
	}
	return rolloutOf(alloc, spec), wanted(alloc, task) == nil, nil
}
