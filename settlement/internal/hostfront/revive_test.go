package hostfront

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/internal/revive"
	"github.com/joulecloud/joule/settlement/nomad"
)

// This is package revive's test against Nomad's scheduler. It is here because it needs a client that reports at a chosen moment.
func TestD4_NomadReplacesARevivedApp(t *testing.T) {
	withEachNomad(t, testRevivedApps)
}

func testRevivedApps(t *testing.T, c *cluster) {
	log := slog.New(slog.DiscardHandler)
	server := testkit.Must(nomad.NewClient(c.api.Address(), c.token))
	c.ledger.enroll(t, "host")
	h := newClient("host")
	h.connect(t, c.front)
	testkit.Must(h.call("Node.Register", h.registration()))
	testkit.Must(h.heartbeat())
	awaitAllocs := func(name string, n int) (allocs []*api.AllocationListStub) {
		testkit.Eventually(t, nomadtest.Wait, name, func() (err error) {
			allocs, _, err = c.api.Jobs().Allocations(name, true, nil)
			if err == nil && len(allocs) != n {
				return fmt.Errorf("it has %d allocations, want %d", len(allocs), n)
			}
			return err
		})
		return allocs
	}

	// Each app is named after the end of its deployment.
	apps := []string{api.DeploymentStatusSuccessful, api.DeploymentStatusFailed}
	for _, name := range apps {
		group := api.NewTaskGroup("g", 1).AddTask(api.NewTask("main", "joule"))
		group.ReschedulePolicy = &api.ReschedulePolicy{Delay: new(5 * time.Second)}
		job := api.NewServiceJob(name, name, "global", 50).AddDatacenter("dc1").SetMeta("joule_app", "1").AddTaskGroup(group)
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		first := awaitAllocs(name, 1)[0].ID
		ended := time.Now().Add(-time.Minute) // its delay is over, so Nomad makes no evaluation for later
		update := object{"ID": first, "NodeID": h.node, "ClientStatus": "failed", "TaskStates": object{"main": object{"State": "dead", "Failed": true, "FinishedAt": testkit.Must(ended.MarshalBinary()),
			"Events": []any{object{"Type": api.TaskTerminated, "ExitCode": 1, "Time": ended.UnixNano()}}}}}
		if name == api.DeploymentStatusSuccessful {
			update["DeploymentStatus"] = object{"Healthy": true}
		} else {
			_, _, err = c.api.Deployments().Fail(text(h.getAlloc(t, first)["DeploymentID"]), nil)
			testkit.NoError(t, err)
		}
		testkit.Must(h.call("Node.UpdateAlloc", object{"AuthToken": h.secret, "Alloc": []any{update}}))
	}
	testkit.Eventually(t, nomadtest.Wait, "failures", func() error {
		jobs, err := server.Jobs(t.Context(), api.DefaultNamespace)
		if err == nil && jobs[api.DeploymentStatusFailed].Failure != "its task ended with exit code 1" {
			return fmt.Errorf("got %+v", jobs[api.DeploymentStatusFailed])
		}
		return err
	})

	mirror := nomadstate.New(server, log)
	reviver := &revive.Reviver{View: mirror, Nomad: server.API(), IsCustomer: func(string) bool { return true }, Log: log}
	var running sync.WaitGroup
	running.Go(func() { mirror.Run(t.Context()) })
	running.Go(func() { reviver.Run(t.Context()) })
	t.Cleanup(running.Wait)
	for _, name := range apps {
		awaitAllocs(name, 2)
	}
}
