package nomad

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

const (
	// rerunMeta changes with each rerun, since Nomad only runs a new version of a batch job again.
	rerunMeta = "joule_rerun"
	// rerunAllocationsMax bounds how often hosts can make a run start again by claiming a restart.
	rerunAllocationsMax = 10
	// rerunWithin is how long after an interruption the leader tries to start a run again.
	rerunWithin = 10 * time.Minute
)

// WasInterrupted reports whether a restart of its host, or the death of its shim, has ended an allocation's task.
func WasInterrupted(a *api.AllocationListStub) bool {
	for _, state := range a.TaskStates {
		if end := Termination(state); end != nil && startcode.Of(end.Message) == startcode.Interrupted {
			return true
		}
	}
	return false
}

// MayRerun reports whether a detached run with so many allocations, which was interrupted at a time, starts again.
//
// Deprecated: this was the rule of release 0.6. A run's record says whether it goes on.
func MayRerun(allocations int, interrupted time.Time) bool {
	return allocations < rerunAllocationsMax && time.Since(interrupted) < rerunWithin
}

// RerunDetached submits a detached run again, whose allocation with a create index was interrupted. It leaves other
// jobs alone, and a run that was stopped. done is false while Nomad hasn't finished with the job.
//
// Deprecated: the servers resubmit a run when they bring its record up to date.
func (c *Client) RerunDetached(ctx context.Context, id JobID, allocIndex uint64) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	var raw json.RawMessage // keeps the fields of a newer Nomad
	_, err := c.api.Raw().Query("/v1/job/"+url.PathEscape(id.ID), &raw, (&api.QueryOptions{Namespace: id.Namespace}).WithContext(ctx))
	if err != nil {
		return false, callError(err, "read job")
	}
	var job struct {
		Stop           bool
		Status         string
		JobModifyIndex uint64
		Meta           map[string]string
	}
	var fields map[string]json.RawMessage
	if err := errors.Join(json.Unmarshal(raw, &job), json.Unmarshal(raw, &fields)); err != nil {
		return false, err
	}
	if job.Stop || job.Meta[DetachedMeta] == "" || job.Meta[rerunMeta] == fmt.Sprint(allocIndex) {
		return true, nil
	}
	if job.Status != "dead" {
		return false, nil
	}
	meta := maps.Clone(job.Meta)
	meta[rerunMeta] = fmt.Sprint(allocIndex)
	fields["Meta"], _ = json.Marshal(meta) // strings can't fail
	request := map[string]any{"Job": fields, "EnforceIndex": true, "JobModifyIndex": job.JobModifyIndex}
	_, err = c.api.Raw().Write("/v1/jobs", request, &api.JobRegisterResponse{}, (&api.WriteOptions{Namespace: id.Namespace}).WithContext(ctx))
	return err == nil, callError(err, "submit job")
}
