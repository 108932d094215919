package tenants

import (
	"context"
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
)

// allocation is an entry of Nomad's list. Nomad's own type for it lacks the tasks' lifecycles.
type allocation struct {
	ID, Namespace, JobID, NodeID string
	DesiredStatus                string
	AllocatedResources           struct {
		Tasks          map[string]api.AllocatedTaskResources
		TaskLifecycles map[string]*api.TaskLifecycle
	}
}

// allocations lists the allocations that hold room. One that was told to stop holds it until its client has done that.
func (t *Tenants) allocations(ctx context.Context, namespace string) ([]allocation, error) {
	q := query(ctx, namespace)
	q.Params = map[string]string{"resources": "true", "task_states": "false"}
	q.Filter = `ClientStatus == "running" or ClientStatus == "pending"`
	var list []allocation
	if _, err := t.nomad.Raw().Query("/v1/allocations", &list, q); err != nil {
		return nil, fmt.Errorf("list allocations: %w", err)
	}
	return list, nil
}

func (a *allocation) stopping() bool { return a.DesiredStatus != api.AllocDesiredStatusRun }

func (a *allocation) reserved() admission.Room {
	var sum admission.Group
	for name, task := range a.AllocatedResources.Tasks {
		room := admission.Room{Tasks: 1, MHz: task.Cpu.CpuShares, MemoryMiB: task.Memory.MemoryMB}
		for _, device := range task.Devices {
			room.GPUs += int64(len(device.DeviceIDs))
		}
		sum.Add(room, a.AllocatedResources.TaskLifecycles[name])
	}
	return sum.Reserved()
}

// liveJobs lists the jobs that run, wait for room, or may start others.
func (t *Tenants) liveJobs(ctx context.Context, namespace string) ([]*api.JobListStub, error) {
	q := query(ctx, namespace)
	q.Filter = `Stop == false and Status != "dead"`
	jobs, _, err := t.nomad.Jobs().List(q)
	if err != nil {
		return nil, fmt.Errorf("list jobs: %w", err)
	}
	return jobs, nil
}
