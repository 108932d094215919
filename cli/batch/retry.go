package batch

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// retryElsewhere submits the job again without the host on which it couldn't start. Only another host
// can show whether the fault is the job's. It reports false if no other host fits, or enough were tried.
// It waits for a busy host, unless the job would fail there too.
func (f *follower) retryElsewhere(ctx context.Context, job *api.Job, failed *joulev1.RunAttempt) (retried bool, _ error) {
	group := job.TaskGroups[0]
	if f.verdict.Alloc == nil || !runjudge.TriesElsewhere(f.verdict.Alloc, f.allocs, nomad.AvoidedHosts(group)) {
		return false, nil
	}
	constraints := group.Constraints
	group.Constrain(nomad.AvoidHost(failed.Host))
	plan, _, err := f.nomad.Jobs().Plan(job, false, f.writeOptions(ctx))
	if err != nil {
		return false, err
	}
	waits := f.verdict.Fault != startcode.Job && lacksOnlyRoom(plan.FailedTGAllocs)
	if len(plan.FailedTGAllocs) > 0 && !waits {
		group.Constraints = constraints
		return false, nil
	}
	_, _, err = f.nomad.Jobs().EnforceRegister(job, *job.JobModifyIndex, f.writeOptions(ctx))
	if err != nil {
		return false, err
	}
	f.printStatus("%s can't start on %s, trying another host: %s", f.name, failed.Host, failed.Detail)
	return true, nil
}

// Repeat turns the job of a run that has ended into its n-th retry, which is detached and may use every host again.
func Repeat(job *api.Job, n uint32) {
	job.Stop = new(false)
	job.SetMeta(nomad.RetriesMeta, fmt.Sprint(n))
	job.SetMeta(nomad.DetachedMeta, "1")
	group := job.TaskGroups[0]
	for _, host := range nomad.AvoidedHosts(group) {
		avoided := *nomad.AvoidHost(host)
		group.Constraints = slices.DeleteFunc(group.Constraints, func(c *api.Constraint) bool { return *c == avoided })
	}
	task := group.Tasks[0]
	if task.Config["log_keep"] == nil {
		task.Config["log_keep"] = detachedLogKeep
		task.Constrain(jobspec.Require("apps", ">=", "1"))
	}
	if constrains(task, "input_fallback") && !constrains(task, "refuses_bucket") { // a retry is detached, so /in must come from the bucket
		task.Constrain(jobspec.Require("refuses_bucket", "!=", "true"))
	}
}

// constrains reports whether a task has a constraint on one of the driver's attributes.
func constrains(task *api.Task, attribute string) bool {
	return slices.ContainsFunc(task.Constraints, func(c *api.Constraint) bool { return c.LTarget == jobspec.Attribute(attribute) })
}

// lacksOnlyRoom reports whether Nomad has found a host that fits, but is full.
func lacksOnlyRoom(unplaced map[string]*api.AllocationMetric) bool {
	for _, metric := range unplaced {
		if metric != nil && metric.NodesExhausted > 0 {
			return true
		}
	}
	return false
}
