package app

import (
	"context"
	"encoding/json"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/settlement/refusal"
)

// WorkersWait is how long the gateway queues a map's request. The map then sends it again.
const WorkersWait = 5 * time.Second

// MakeWorkers turns the settings into those of a map's temporary pool. Without requests, it scales to zero
// within about a minute, so that a killed map leaves nothing running. With command, the task's init serves the
// port and runs the command for each request.
func (s *Spec) MakeWorkers(command bool) {
	s.Workers, s.RequireKey = true, true
	s.Min, s.Idle, s.Wait, s.Drain = 0, 3*time.Second, WorkersWait, 10*time.Second
	if command {
		config, _ := json.Marshal(batchinit.Config{WorkerPort: s.Port}) // plain fields can't fail
		s.Env[batchinit.ConfigVariable] = string(config)
	}
}

// PlanWorkers removes what an earlier run has left of a map's pool, and plans a new one.
func (d *Deployment) PlanWorkers(ctx context.Context, s *Spec) (*Plan, error) {
	if err := d.addSecrets(ctx, s); err != nil {
		return nil, err
	}
	d.Old.Running = false // earlier workers are purged
	if err := d.addPriceCap(ctx, s); err != nil {
		return nil, err
	}
	if d.Old.Spec != nil {
		if err := d.Nomad.Stop(ctx, d.Name, true); err != nil && exitOf(err) != refusal.ExitNotFound {
			return nil, err
		}
	}
	plan, err := d.Nomad.Plan(ctx, &App{}, s)
	if err != nil {
		return nil, err
	}
	return plan, d.checkPlan(plan)
}

// StartFailure returns why the latest task of a job that failed to start did so, or "".
func (c *Client) StartFailure(ctx context.Context, name string, since time.Time) (why string, _ error) {
	var allocs []*api.AllocationListStub
	err := c.get(ctx, "/v1/job/"+name+"/allocations", &allocs)
	latest := since.UnixNano()
	for _, a := range allocs {
		for _, state := range a.TaskStates {
			for _, e := range state.Events {
				if e.Type == api.TaskDriverFailure && e.Time > latest {
					latest = e.Time
					why, _ = describe(e, nil)
				}
			}
		}
	}
	return why, err
}
