package hostfront

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/internal/runwait"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Submit implements runwait.Ledger.
func (l *testLedger) Submit(context.Context, ledger.Envelope) (ledger.Result, error) {
	return ledger.Result{}, nil
}

func TestR7_ARunWaitsWhileItsHostsServiceIsReplaced(t *testing.T) {
	withEachNomad(t, testWaitingRun)
}

func testWaitingRun(t *testing.T, c *cluster) {
	join := func(name string) *client {
		c.ledger.enroll(t, name)
		h := newClient(name)
		h.connect(t, c.front)
		testkit.Must(h.call("Node.Register", h.registration()))
		testkit.Must(h.heartbeat())
		return h
	}
	silent := join("silent")
	start := func(job *api.Job) string {
		job.AddDatacenter("dc1").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("main", "joule")))
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		silent.alloc = silent.awaitAlloc(t)
		states := object{"main": object{"State": "running", "StartedAt": testkit.Must(time.Now().MarshalBinary()), "Events": []any{object{"Type": api.TaskStarted}}}}
		update := object{"ID": silent.alloc, "NodeID": silent.node, "ClientStatus": "running", "TaskStates": states}
		testkit.Must(silent.call("Node.UpdateAlloc", object{"AuthToken": silent.secret, "Alloc": []any{update}}))
		return silent.alloc
	}
	run, app := start(api.NewBatchJob("run", "run", "global", 50)), start(api.NewServiceJob("app", "app", "global", 50))
	other := join("other")

	log := slog.New(slog.DiscardHandler)
	server := testkit.Must(nomad.NewClient(c.api.Address(), c.token))
	mirror := nomadstate.New(server, log)
	var running sync.WaitGroup
	running.Go(func() { mirror.Run(t.Context()) })
	t.Cleanup(running.Wait)
	waiter := &runwait.Waiter{Nodes: server, Limit: time.Hour, API: server.API(), View: mirror, Ledger: c.ledger, Log: log,
		Silent: func(uint32) time.Duration { return time.Minute }, Fitting: func(*nomad.Need, string) ([]*nomad.Node, error) { return nil, nil }}
	evict := func(want error) {
		t.Helper()
		testkit.NoError(t, mirror.Sync(t.Context()))
		if _, err := waiter.Evict(t.Context(), "silent"); !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}

	evict(runwait.ErrWaiting)
	other.alloc = other.awaitAlloc(t)
	if previous := text(other.getAlloc(t, other.alloc)["PreviousAllocation"]); previous != app {
		t.Fatalf("the other host replaces %q, want the service's %s", previous, app)
	}
	if status := text(other.getAlloc(t, app)["ClientStatus"]); status != api.AllocClientStatusLost {
		t.Errorf("the service's successor waits for an allocation that is %s", status)
	}

	if learned := text(testkit.Must(silent.heartbeat())["SchedulingEligibility"]); learned != "" {
		t.Errorf("the returning client learns that it is %s", learned)
	}
	if asides := testkit.Must(server.SetAsides(t.Context())); !slices.Equal(asides, []nomad.Aside{{Node: silent.node, Host: "silent"}}) {
		t.Errorf("got %v set aside", asides)
	}
	testkit.NoError(t, waiter.Readmit(t.Context(), silent.node))
	node, _, err := c.api.Nodes().Info(silent.node, nil)
	testkit.NoError(t, err)
	if desired := text(silent.getAlloc(t, run)["DesiredStatus"]); desired != api.AllocDesiredStatusRun || node.SchedulingEligibility != api.NodeSchedulingEligible {
		t.Errorf("after the host's return, its run is to %s, and its node is %s", desired, node.SchedulingEligibility)
	}
	if status := text(other.getAlloc(t, app)["ClientStatus"]); status != api.AllocClientStatusRunning {
		t.Errorf("on a connected host, a stopping allocation is said to be %s", status)
	}

	// The operator's own decisions outlast the host's return.
	isAside := func() bool { return len(testkit.Must(server.SetAsides(t.Context()))) > 0 }
	testkit.Must(c.api.Nodes().ToggleEligibility(silent.node, false, nil))
	if isAside() {
		t.Error("a node that the operator has closed counts as set aside")
	}
	testkit.Must(c.api.Nodes().ToggleEligibility(silent.node, true, nil))
	evict(runwait.ErrWaiting)
	testkit.Must(c.api.Nodes().UpdateDrain(silent.node, &api.DrainSpec{Deadline: time.Hour}, false, nil))
	testkit.NoError(t, waiter.Readmit(t.Context(), silent.node))
	node, _, err = c.api.Nodes().Info(silent.node, nil)
	if err != nil || node.DrainStrategy == nil || isAside() {
		t.Errorf("the operator's drain is %+v, %v", node.DrainStrategy, err)
	}
	testkit.Must(c.api.Nodes().UpdateDrain(silent.node, nil, true, nil))

	evict(runwait.ErrWaiting)
	waiter.Limit = 0
	evict(nil)
	if previous := text(other.getAlloc(t, other.awaitAlloc(t))["PreviousAllocation"]); previous != run {
		t.Errorf("the other host replaces %q, want the run's %s", previous, run)
	}
	testkit.Eventually(t, nomadtest.Wait, "the service's loss", func() error {
		alloc, _, err := c.api.Allocations().Info(app, nil)
		if err == nil && alloc.ClientStatus != api.AllocClientStatusLost {
			return fmt.Errorf("it is %s", alloc.ClientStatus)
		}
		return err
	})
}
