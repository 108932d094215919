package nomad

import (
	"context"

	"github.com/hashicorp/nomad/api"
)

// BucketJob is what decides which bucket requests a task's host may make.
type BucketJob struct {
	Namespace string
	Meta      map[string]string // the job's
	Replaced  bool              // another allocation does the work, or is going to
}

// BucketJob looks an allocation up. Unlike Task, it accepts one that is being stopped, which may still save its files.
func (c *Client) BucketJob(ctx context.Context, allocID string) (BucketJob, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	alloc, _, err := c.api.Allocations().Info(allocID, (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx))
	if err != nil {
		return BucketJob{}, lookupError(err, "allocation", allocID)
	}
	job := BucketJob{Namespace: alloc.Namespace}
	if alloc.Job != nil {
		job.Meta = alloc.Job.Meta
	}
	job.Replaced = alloc.NextAllocation != "" || alloc.ClientTerminalStatus() || alloc.DesiredTransition.ShouldMigrate()
	return job, nil
}
