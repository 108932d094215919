package hostfront

import (
	"errors"
	"fmt"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/nomad"
)

// testUnfinishedRuns checks rule R4 against Nomad's scheduler: a run is replaced also if no host had room when it lost its own.
func testUnfinishedRuns(t *testing.T, c *cluster) {
	for name, tc := range map[string]struct {
		isLost, isReplaced bool
		events             []any
	}{
		"lost":             {true, true, []any{object{"Type": api.TaskKilling}, object{"Type": api.TaskTerminated}}},
		"lost-and-done":    {true, true, []any{object{"Type": api.TaskTerminated}}},
		"drained":          {false, true, []any{object{"Type": api.TaskKilling}, object{"Type": api.TaskTerminated}}},
		"drained-and-done": {false, false, []any{object{"Type": api.TaskTerminated}}},
	} {
		h := c.addHost(t, name)
		job := api.NewBatchJob(name, name, "global", 50).AddDatacenter("dc1").Constrain(api.NewConstraint("${attr.driver.joule.host}", "=", name))
		job.SetMeta(nomad.RunMeta, "id").AddTaskGroup(api.NewTaskGroup("run", 1).AddTask(api.NewTask("main", "joule")))
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		first := h.awaitAlloc(t)
		await := func(status string, allocations int) {
			t.Helper()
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

		testkit.Must(c.api.Nodes().ToggleEligibility(h.node, false, nil))
		if tc.isLost {
			_, _, err = c.api.Nodes().Purge(h.node, nil)
			testkit.NoError(t, err)
		} else {
			testkit.Must(c.api.Allocations().Stop(&api.Allocation{ID: first}, nil))
		}
		await("pending", 1)
		back := h.registration()
		child(child(back["Node"])["NodeResources"])["Memory"] = object{"MemoryMB": 1} // no room yet
		testkit.Must(h.call("Node.Register", back))
		testkit.Must(h.heartbeat())
		states := object{"main": object{"State": "dead", "Events": tc.events}}
		update := object{"ID": first, "NodeID": h.node, "ClientStatus": "complete", "TaskStates": states}
		testkit.Must(h.call("Node.UpdateAlloc", object{"AuthToken": h.secret, "Alloc": []any{update}}))
		testkit.Must(h.call("Node.Register", h.registration()))
		testkit.Must(h.heartbeat())
		testkit.Must(c.api.Nodes().ToggleEligibility(h.node, true, nil))
		if tc.isReplaced {
			await("running", 2)
		} else {
			await("dead", 1)
		}
	}
}

// testEndedDrains checks rule R4 against Nomad's scheduler: a job that waits gets the host whose drain or pause has ended.
func testEndedDrains(t *testing.T, c *cluster) {
	server := testkit.Must(nomad.NewClient(c.api.Address(), c.token))
	for name, end := range map[string]func(host string){
		"undrained": func(host string) { testkit.Must(server.Undrain(t.Context(), host)) },
		"unpaused":  func(host string) { testkit.NoError(t, server.EndVacate(t.Context(), host, "id")) },
	} {
		c.addHost(t, name)
		testkit.NoError(t, server.Vacate(t.Context(), name, "id"))
		job := api.NewBatchJob(name, name, "global", 50).AddDatacenter("dc1").Constrain(api.NewConstraint("${attr.driver.joule.host}", "=", name))
		job.AddTaskGroup(api.NewTaskGroup("run", 1).AddTask(api.NewTask("main", "joule")))
		registered, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		testkit.Eventually(t, nomadtest.Wait, "a blocked evaluation", func() error {
			evaluation, _, err := c.api.Evaluations().Info(registered.EvalID, nil)
			if err == nil && evaluation.BlockedEval == "" {
				return fmt.Errorf("the evaluation is %s", evaluation.Status)
			}
			return err
		})
		end(name)
		testkit.Eventually(t, nomadtest.Wait, name, func() error {
			allocs, _, err := c.api.Jobs().Allocations(name, true, nil)
			if len(allocs) == 0 {
				return errors.Join(errors.New("the job has no allocation"), err)
			}
			return nil
		})
	}
}
