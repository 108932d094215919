package batch

import (
	"context"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// retryElsewhere submits the job again without the host on which it couldn't start. Only another host
// can show whether the fault is the job's. It reports false if no other host fits, or enough were tried.
func (f *follower) retryElsewhere(ctx context.Context, job *api.Job, failed *api.AllocationListStub) (retried bool, _ error) {
	why, _ := nomad.StartFailure(failed)
	group := job.TaskGroups[0]
	f.cantStart = why
	if *job.JobModifyIndex > failed.CreateIndex { // the settlement servers were quicker
		f.index = *job.JobModifyIndex
		return true, nil
	}
	if why == "" || len(nomad.AvoidedHosts(group))+1 >= nomad.StartTries {
		return false, nil
	}
	group.Constrain(nomad.AvoidHost(failed.NodeName))
	plan, _, err := f.nomad.Jobs().Plan(job, false, f.writeOptions(ctx))
	if err != nil {
		return false, err
	}
	if len(plan.FailedTGAllocs) > 0 && !lacksOnlyRoom(plan.FailedTGAllocs) {
		return false, nil
	}
	resp, _, err := f.nomad.Jobs().EnforceRegister(job, *job.JobModifyIndex, f.writeOptions(ctx))
	if err != nil {
		return false, err
	}
	f.index = resp.JobModifyIndex
	f.printStatus("%s can't start on %s, trying another host: %s", f.name, failed.NodeName, why)
	return true, nil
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
