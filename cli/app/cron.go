package app

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/settlement/refusal"
)

// addTimeLimit has the task's init end a run that takes too long. A hung run would block all later ones.
func (s *Spec) addTimeLimit(group *api.TaskGroup, task *api.Task) {
	if s.TimeLimit == 0 {
		return
	}
	config, _ := json.Marshal(batchinit.Config{TimeLimit: s.TimeLimit}) // plain fields can't fail
	task.Env[batchinit.ConfigVariable] = string(config)
	group.Constrain(jobspec.Require("batch_init", ">=", "1"))
}

// readTimeLimit is the inverse of addTimeLimit, once Env has the task's variables.
func (s *Spec) readTimeLimit() {
	var config batchinit.Config
	err := json.Unmarshal([]byte(s.Env[batchinit.ConfigVariable]), &config)
	if err == nil && config.TimeLimit != 0 {
		s.TimeLimit = config.TimeLimit
		delete(s.Env, batchinit.ConfigVariable)
	}
}

// stopCronRuns stops the runs that a cron job has started. Nomad makes each a job of its own, which outlives its parent.
func (c *Client) stopCronRuns(ctx context.Context, name string) error {
	var runs []*api.JobListStub
	if err := c.get(ctx, "/v1/jobs?prefix="+url.QueryEscape(name+"/periodic-"), &runs); err != nil {
		return fmt.Errorf("the schedule is stopped, but a run may go on: %w", err)
	}
	for _, run := range runs {
		if run.ParentID != name || run.Stop || run.Status == "dead" {
			continue
		}
		err := c.Stop(ctx, run.ID, false)
		if err != nil && exitOf(err) != refusal.ExitNotFound {
			return fmt.Errorf("the schedule is stopped, but the run %s goes on: %w", run.ID, err)
		}
	}
	return nil
}
