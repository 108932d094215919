package market

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// A claim takes room until Nomad has placed its job, and isn't counted beside the job's allocation.
func TestClaimedRoomCountsOnce(t *testing.T) {
	const taskMiB = 100
	hostWith := func(jobs []string) *nomad.Node {
		task := map[string]*api.AllocatedTaskResources{"t": {Memory: api.AllocatedMemoryResources{MemoryMB: taskMiB}}}
		var allocs []*api.AllocationListStub
		for _, job := range jobs {
			allocs = append(allocs, &api.AllocationListStub{Namespace: "acme", JobID: job, AllocatedResources: &api.AllocatedResources{Tasks: task}})
		}
		return nomad.NodeOf(nodeStub("h"), allocs)
	}
	_, emptyMiB, _ := hostWith(nil).Free()
	for name, tc := range map[string]struct {
		before, after []string // the jobs of the host's allocations
		later         time.Duration
		scheduling    bool
		taken         int64
	}{
		"not placed yet":        {taken: 1},
		"placed":                {after: []string{"j"}, taken: 1},
		"another job is placed": {after: []string{"other"}, taken: 2},
		"a second one waits":    {before: []string{"j"}, after: []string{"j"}, taken: 2},
		"a second one is there": {before: []string{"j"}, after: []string{"j", "j"}, taken: 2},
		"placed elsewhere":      {later: time.Second, taken: 0},
		"the scheduler is busy": {later: 10 * time.Second, scheduling: true, taken: 1},
		"the scheduler hangs":   {later: time.Hour, scheduling: true, taken: 0},
	} {
		job := newJob()
		job.Namespace = new("acme")
		job.TaskGroups[0].Tasks[0].Require(&api.Resources{MemoryMB: new(taskMiB)})
		g, err := stateOf(job, job.TaskGroups[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		var c claims
		now := time.Now()
		c.add(g, []*Quote{{Node: hostWith(tc.before)}}, now)
		hosts := func() []*nomad.Node { return []*nomad.Node{hostWith(tc.after)} }
		nodes := c.subtract(hosts, func(nomad.JobID) bool { return tc.scheduling }, now.Add(tc.later))
		if _, free, _ := nodes[0].Free(); free != emptyMiB-tc.taken*taskMiB {
			t.Errorf("%s: %d MiB are free, want room taken for %d tasks", name, free, tc.taken)
		}
	}
}
