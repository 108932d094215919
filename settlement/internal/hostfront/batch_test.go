package hostfront

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
)

// Nomad 1.6 may count a drained batch allocation as complete, and Nomad 1.11 places no replacement for it.
func TestDrainedBatchJobRunsAgain(t *testing.T) {
	withEachNomad(t, testDrainedBatchJobs)
}

func withEachNomad(t *testing.T, test func(*testing.T, *cluster)) {
	t.Run("packaged Nomad", func(t *testing.T) { test(t, startCluster(t)) })
	t.Run("current Nomad", func(t *testing.T) {
		dir := testkit.Must(filepath.Abs("../../../build/nomad-current/bin"))
		if _, err := os.Stat(dir); err != nil {
			t.Skip("needs a current Nomad: tools/install-test-needs.sh")
		}
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
		test(t, startCluster(t))
	})
}

func testDrainedBatchJobs(t *testing.T, c *cluster) {
	done := object{"State": "dead", "Events": []any{object{"Type": api.TaskTerminated}}}
	cutOff := object{"State": "dead", "Events": []any{object{"Type": api.TaskKilling}, object{"Type": api.TaskTerminated}}}
	for name, tc := range map[string]struct {
		main, helper object
		edit         func(main, helper *api.Task)
		runsAgain    bool
	}{
		"cut-off":      {cutOff, cutOff, func(_, _ *api.Task) {}, true},
		"half-done":    {done, cutOff, func(_, _ *api.Task) {}, true},
		"done":         {done, done, func(_, _ *api.Task) {}, false},
		"done-sidecar": {done, cutOff, func(_, helper *api.Task) { helper.Lifecycle = &api.TaskLifecycle{Hook: "prestart", Sidecar: true} }, false},
		"done-leader":  {done, cutOff, func(main, _ *api.Task) { main.Leader = true }, false},
	} {
		h := c.addHost(t, name)
		main, helper := api.NewTask("main", "joule"), api.NewTask("helper", "joule")
		tc.edit(main, helper)
		job := api.NewBatchJob(name, name, "global", 50).AddDatacenter("dc1").Constrain(api.NewConstraint("${attr.driver.joule.host}", "regexp", "^"+name+"(-next)?$"))
		job.AddTaskGroup(api.NewTaskGroup("work", 1).AddTask(main).AddTask(helper))
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		first := h.awaitAlloc(t)

		testkit.Must(c.api.Nodes().UpdateDrain(h.node, &api.DrainSpec{Deadline: -1}, false, nil))
		testkit.Eventually(t, nomadtest.Wait, name+": the drain's end", func() error {
			alloc, _, err := c.api.Allocations().Info(first, nil)
			testkit.NoError(t, err)
			node, _, err := c.api.Nodes().Info(h.node, nil)
			if err == nil && (alloc.DesiredStatus != api.AllocDesiredStatusStop || node.Drain) {
				return fmt.Errorf("the allocation is to %s", alloc.DesiredStatus)
			}
			return err
		})
		update := object{"ID": first, "NodeID": h.node, "ClientStatus": "complete", "TaskStates": object{"main": tc.main, "helper": tc.helper}}
		testkit.Must(h.call("Node.UpdateAlloc", object{"AuthToken": h.secret, "Alloc": []any{update}}))

		// Another host gets room only now. The drained one stays away, since its return would evaluate the job.
		c.ledger.enroll(t, name+"-next")
		next := newClient(name + "-next")
		next.connect(t, c.front)
		testkit.Must(next.call("Node.Register", next.registration()))
		testkit.Must(next.heartbeat())
		status, allocations := "dead", 1
		if tc.runsAgain {
			status, allocations = "running", 2
		}
		testkit.Eventually(t, nomadtest.Wait, name, func() error {
			stored, _, err := c.api.Jobs().Info(name, nil)
			testkit.NoError(t, err)
			allocs, _, err := c.api.Jobs().Allocations(name, true, nil)
			if *stored.Status != status || len(allocs) != allocations {
				return fmt.Errorf("the job is %s with %d allocations, want %s with %d", *stored.Status, len(allocs), status, allocations)
			}
			return err
		})
	}
}
