package nomad

import (
	"context"
	"time"

	"github.com/hashicorp/nomad/api"
)

// StopTime is the longest that an allocation's task may go on after Nomad has told it to stop.
type StopTime struct {
	Stopping time.Duration // the group's delays and kill timeouts, one after the other
	Handover time.Duration // more for a slot's holder, whose successor must start first
}

func stopTimeOf(group *api.TaskGroup) StopTime {
	t := StopTime{Stopping: valueOr(group.ShutdownDelay, 0), Handover: startTime(group)}
	for _, task := range present(group.Tasks) {
		t.Stopping += task.ShutdownDelay + valueOr(task.KillTimeout, killTimeoutDefault)
	}
	return t
}

// Unwanted reports whether Nomad wants an allocation's task to end, and how long that may take. Its errors are those of Task.
func (c *Client) Unwanted(ctx context.Context, allocID, task string) (_ StopTime, unwanted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	alloc, _, err := c.api.Allocations().Info(allocID, (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx))
	if err != nil {
		return StopTime{}, false, lookupError(err, "allocation", allocID)
	}
	if findTask(alloc, task) == nil || wanted(alloc, task) == nil {
		return StopTime{}, false, nil
	}
	return stopTimeOf(groupOf(alloc.Job, alloc.TaskGroup)), true, nil
}
