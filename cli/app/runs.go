package app

import (
	"context"
	"net/url"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// Runs returns the jobs of `joule run` that a name means: one job, or all with that label. A labelled run is also
// known by the part after its slash, which ssh and scp accept as a host's name.
func (c *Client) Runs(ctx context.Context, name string) (runs []*api.JobListStub, _ error) {
	var jobs []*api.JobListStub
	if err := c.get(ctx, "/v1/jobs?meta=true", &jobs); err != nil {
		return nil, err
	}
	for _, j := range jobs {
		isRun := j.Meta[nomad.RunMeta] != ""
		switch {
		case j.ID == name && isRun:
			return []*api.JobListStub{j}, nil
		case j.ID == name:
			return nil, nil
		case isRun && (nomad.HasLabel(j.ID, name) || strings.HasSuffix(j.ID, "/"+name)):
			runs = append(runs, j)
		}
	}
	return runs, nil
}

// RunningAllocation returns an allocation of a job that runs and isn't being stopped, or "".
func (c *Client) RunningAllocation(ctx context.Context, job string) (string, error) {
	var allocs []*api.AllocationListStub
	_, err := c.Read(ctx, "/v1/job/"+url.PathEscape(job)+"/allocations", &allocs)
	for _, a := range allocs {
		if a.ClientStatus == api.AllocClientStatusRunning && a.DesiredStatus == api.AllocDesiredStatusRun {
			return a.ID, nil
		}
	}
	return "", err
}
