package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// An array runs to its end on a budget that is less than a slice for each of its tasks.
func TestArrayRunsOnASmallBudget(t *testing.T) {
	const tasks = 24
	f := busyCluster.take(t)
	_, alloc := f.submit(t, sleepFor(0))
	l := f.closed(t, alloc)
	perHour := l.Prices.BaseNusdPerHour + int64(l.Resources.MilliCores)*l.Prices.CpuNusdPerHour/1000 +
		int64(l.Resources.MemoryMib)*l.Prices.MemoryNusdPerHour/1024
	budget := tasks * perHour * 40 / 3600

	spec := sleepFor(15 * time.Second)
	spec.config = map[string]any{"budget": fmt.Sprintf("%d.%09d", budget/1e9, budget%1e9)}
	spec.mutate = func(j *api.Job) {
		j.TaskGroups[0].Count = pointer(tasks)
		j.TaskGroups[0].Tasks[0].Resources = &api.Resources{CPU: pointer(20), MemoryMB: pointer(20)}
	}
	job, _ := f.submit(t, spec)
	eventually(t, 90*time.Second, "every task's end", func() error {
		bill, err := f.cluster.API.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme", Job: job})
		if err != nil {
			return err
		}
		reasons := map[string]int{}
		for _, l := range bill.Leases {
			reasons[l.Reason]++
		}
		if reasons["finished"] != tasks {
			return fmt.Errorf("the leases ended for %v", reasons)
		}
		return nil
	})
}
