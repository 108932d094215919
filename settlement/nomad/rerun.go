package nomad

import (
	"context"
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/runjudge"
)

// At a drain's deadline Nomad replaces every batch allocation that its servers don't know to have
// ended, whatever the job's reschedule block says. A busy client reports seconds late, so these
// include tasks that have done all their work.

const (
	// searchedCountMax is the largest group in which every start looks for an earlier run. Nomad
	// names the predecessor only where the replacement found room at once.
	searchedCountMax = 100
)

// earlierRun returns the allocation in which a batch task last began before this one; "": none.
// It returns ErrNotWanted if the work was finished there and the job allows no second attempt.
func (c *Client) earlierRun(ctx context.Context, alloc *api.Allocation, task string) (string, error) {
	job, group := alloc.Job, groupOf(alloc.Job, alloc.TaskGroup)
	if job.Type == nil || *job.Type != api.JobTypeBatch || job.Version == nil ||
		alloc.PreviousAllocation == "" && group.Count != nil && *group.Count > searchedCountMax {
		return "", nil
	}
	all, _, err := c.api.Jobs().Allocations(alloc.JobID, false, (&api.QueryOptions{Namespace: alloc.Namespace}).WithContext(ctx))
	if err != nil {
		return "", fmt.Errorf("%w: list the allocations of job %q: %v", ErrUnreachable, alloc.JobID, err)
	}
	earlier := &api.AllocationListStub{}
	for _, a := range all {
		if state := a.TaskStates[task]; state != nil && !state.StartedAt.IsZero() && a.Name == alloc.Name &&
			a.JobVersion == *job.Version && earlier.CreateIndex < a.CreateIndex && a.CreateIndex < alloc.CreateIndex {
			earlier = a
		}
	}
	if WasDrained(earlier) && runsOnce(group) && finished(earlier, group) && !lacksResults(job, earlier.TaskStates[task]) {
		return "", fmt.Errorf("%w: its work ended in allocation %s before that was drained, and the job allows no second attempt", ErrNotWanted, earlier.ID)
	}
	return earlier.ID, nil
}

// WasDrained reports whether Nomad has stopped an allocation to move it to another host.
func WasDrained(a *api.AllocationListStub) bool { return runjudge.WasDrained(a) }

// WasLost reports whether Nomad has given an allocation up with its node.
func WasLost(a *api.AllocationListStub) bool { return runjudge.WasLost(a) }

// lacksResults reports whether a task of `joule run` ended because it couldn't store its files. A drain causes that,
// since a replaced task may no longer write them.
func lacksResults(job *api.Job, state *api.TaskState) bool {
	end := Termination(state)
	return job.Meta[RunMeta] != "" && end != nil && end.ExitCode == exitcode.Incomplete
}

func runsOnce(group *api.TaskGroup) bool {
	p := group.ReschedulePolicy
	return p != nil && p.Attempts != nil && *p.Attempts == 0 && (p.Unlimited == nil || !*p.Unlimited)
}

// finished reports whether all main tasks of an allocation ended by themselves.
func finished(a *api.AllocationListStub, group *api.TaskGroup) bool {
	for _, t := range group.Tasks {
		if t.Lifecycle == nil && !EndedByItself(a.TaskStates[t.Name]) {
			return false
		}
	}
	return true
}

// EndedByItself reports whether a task has ended, and neither Nomad nor its host stopped it.
func EndedByItself(s *api.TaskState) bool {
	end := Termination(s)
	return end != nil && end.Message == ""
}

// Termination returns the event of a dead task's end; nil if there is none, or if Nomad began to kill the task first.
func Termination(s *api.TaskState) *api.TaskEvent { return runjudge.Termination(s) }
