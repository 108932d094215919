// Package retry starts a failed or stopped run again, from the job in its record.
package retry

import (
	"context"
	"encoding/json"
	"net/url"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/batch"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/refusal"
)

const hintRepeat = "repeat its `joule run`"

// Job returns the job of a run's next retry. The run must have been listed with its job.
func Job(run *joulev1.Run) (*api.Job, error) {
	job := &api.Job{}
	err := json.Unmarshal([]byte(run.NomadJob), job)
	if err != nil || len(job.TaskGroups) == 0 || len(job.TaskGroups[0].Tasks) == 0 {
		return nil, &app.Error{Exit: refusal.ExitConflict, Text: "its job was too large for its record", Hint: hintRepeat}
	}
	if nomad.NeedsOfRun(job).NeedsClient {
		return nil, &app.Error{Exit: refusal.ExitConflict, Text: "it had local files or standard input", Hint: hintRepeat}
	}
	batch.Repeat(job, run.Retries+1)
	return job, nil
}

// Submit registers a retry's job, unless that would replace an app or a run that hasn't ended.
func Submit(ctx context.Context, client *app.Client, job *api.Job) error {
	var current api.Job
	found, err := client.Read(ctx, "/v1/job/"+url.PathEscape(*job.ID), &current)
	if err != nil {
		return err
	}
	request := api.JobRegisterRequest{Job: job, EnforceIndex: true}
	if found {
		hasEnded := *current.Status == "dead" || *current.Stop
		if !hasEnded || current.Meta[nomad.RunMeta] == "" {
			return &app.Error{Exit: refusal.ExitConflict, Text: "another job has that name now"}
		}
		request.JobModifyIndex = *current.JobModifyIndex
	}
	return client.Write(ctx, "/v1/jobs", request, &api.JobRegisterResponse{})
}
