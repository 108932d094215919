package nomadstate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/nomad"
)

func nodeID(n int) string { return fmt.Sprintf("%08x-0000-0000-0000-000000000000", n+1) }

// register adds a node with room for four small tasks, or brings it back.
func (c *cluster) register(n int) {
	attributes := object{"driver.joule": "1", nomad.HostAttribute: fmt.Sprint("host-", n), "driver.joule.supplier": "s"}
	c.call("Node.Register", object{"Node": object{
		"ID": nodeID(n), "SecretID": nodeID(n + 100), "Name": fmt.Sprint("host-", n), "Datacenter": "dc1", "Status": "ready", "Attributes": attributes,
		"Drivers": object{"joule": object{"Detected": true, "Healthy": true, "Attributes": attributes}},
		"NodeResources": object{"Cpu": object{"CpuShares": 4000, "TotalCpuCores": 2}, "Memory": object{"MemoryMB": 400}, "Disk": object{"DiskMB": 100_000},
			"Networks": []any{object{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "CIDR": "127.0.0.1/32"}}},
	}})
}

func (c *cluster) submit(name, kind string, count int) {
	task := api.NewTask("t", "joule").Require(&api.Resources{CPU: new(100), MemoryMB: new(100)})
	task.Config = object{"pool": object{"active": 1}, "service": object{"port": 80}}
	group := api.NewTaskGroup("g", count).AddTask(task)
	group.Update = &api.UpdateStrategy{MaxParallel: new(0)}
	group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)}
	if kind == api.JobTypeBatch {
		group.Update = nil
	}
	job := &api.Job{ID: &name, Type: &kind, Datacenters: []string{"*"}, TaskGroups: []*api.TaskGroup{group}}
	_, _, err := c.api.Jobs().Register(job, nil)
	testkit.NoError(c.T, err)
}

// report sends an allocation's state, as its node's client does.
func (c *cluster) report(a *api.AllocationListStub, status string) {
	state := object{"State": "running"}
	if status == api.AllocClientStatusFailed {
		state = object{"State": "dead", "Failed": true, "Events": []any{object{"Type": api.TaskDriverFailure, "DisplayMessage": "no image"}}}
	}
	update := object{"ID": a.ID, "NodeID": a.NodeID, "ClientStatus": status, "TaskStates": object{"t": state}}
	c.call("Node.UpdateAlloc", object{"Alloc": []any{update}})
}

// changeAtRandom makes one change in Nomad, and says which.
func (c *cluster) changeAtRandom(random *rand.Rand) string {
	nodes, _, err := c.api.Nodes().List(nil)
	testkit.NoError(c.T, err)
	holding, _, err := c.api.Allocations().List(&api.QueryOptions{Filter: `ClientStatus == "pending" or ClientStatus == "running"`})
	testkit.NoError(c.T, err)
	kind := []string{api.JobTypeService, api.JobTypeBatch}[random.IntN(2)]
	job := fmt.Sprint(kind, "-", random.IntN(3))
	choice := random.IntN(12)
	switch {
	case choice < 2 || len(nodes) == 0:
		c.register(random.IntN(4))
		return "register a node"
	case choice == 2:
		_, err = c.api.Nodes().ToggleEligibility(nodes[random.IntN(len(nodes))].ID, random.IntN(2) == 0, nil)
		testkit.NoError(c.T, err)
		return "open or close a node"
	case choice == 3:
		_, _, err = c.api.Nodes().Purge(nodes[random.IntN(len(nodes))].ID, nil)
		testkit.NoError(c.T, err)
		return "purge a node"
	case choice == 4:
		purge := random.IntN(2) == 0
		_, _, err = c.api.Jobs().Deregister(job, purge, nil)
		testkit.NoError(c.T, err)
		return fmt.Sprint("stop ", job, ", purge: ", purge)
	case choice < 8 || len(holding) == 0:
		c.submit(job, kind, 1+random.IntN(5))
		return "submit " + job
	}
	status := []string{api.AllocClientStatusRunning, api.AllocClientStatusFailed, api.AllocClientStatusComplete}[random.IntN(3)]
	c.report(holding[random.IntN(len(holding))], status)
	return "an allocation is " + status
}

// view describes a state in sorted lines.
type view []string

func viewOf(hosts []nomad.Node, unplaced []nomad.Unplaced, jobs, allocations []string) view {
	lines := slices.Concat(jobs, allocations)
	for _, n := range hosts {
		_, free, _ := n.Free()
		lines = append(lines, fmt.Sprint("host ", n.Host, " open ", n.Open, " free ", free, " has ", slices.Sorted(maps.Keys(n.Allocs))))
	}
	for _, u := range unplaced {
		lines = append(lines, fmt.Sprintf("unplaced %+v", u))
	}
	slices.Sort(lines)
	return lines
}

// listed returns what Nomad itself lists.
func (c *cluster) listed() view {
	hosts, err := c.direct.Nodes(c.Context())
	testkit.NoError(c.T, err)
	unplaced, err := c.direct.Unplaced(c.Context())
	testkit.NoError(c.T, err)
	jobs, _, err := c.api.Jobs().List(&api.QueryOptions{Filter: "Stop == false"})
	testkit.NoError(c.T, err)
	allocs, _, err := c.api.Allocations().List(nil)
	testkit.NoError(c.T, err)
	var jobLines, allocLines []string
	for _, j := range jobs {
		whole, _, err := c.api.Jobs().Info(j.ID, nil)
		testkit.NoError(c.T, err)
		jobLines = append(jobLines, fmt.Sprint("job ", j.ID, " ", j.Status, " asks for ", *whole.TaskGroups[0].Count))
	}
	for _, a := range allocs {
		if a.ClientStatus == api.AllocClientStatusPending || a.ClientStatus == api.AllocClientStatusRunning {
			allocLines = append(allocLines, fmt.Sprint("allocation ", a.ID, " ", a.DesiredStatus, " ", a.ClientStatus))
		}
		if why, _ := nomad.StartFailure(a); why != "" {
			allocLines = append(allocLines, fmt.Sprint("failed start ", a.ID, " ", why))
		}
	}
	return viewOf(hosts, unplaced, jobLines, allocLines)
}

// mirrored returns what the mirror has after a Sync.
func (c *cluster) mirrored() view {
	hosts, err := c.mirror.Nodes(c.Context())
	testkit.NoError(c.T, err)
	unplaced, err := c.mirror.Unplaced(c.Context())
	testkit.NoError(c.T, err)
	var jobLines, allocLines []string
	for _, j := range c.mirror.Jobs("*") {
		spec, err := c.mirror.Spec(c.Context(), j)
		testkit.NoError(c.T, err)
		jobLines = append(jobLines, fmt.Sprint("job ", j.ID, " ", j.Status, " asks for ", spec.Demand.Tasks))
	}
	for _, a := range c.mirror.HoldingRoom("default") {
		allocLines = append(allocLines, fmt.Sprint("allocation ", a.ID, " ", a.DesiredStatus, " ", a.ClientStatus))
	}
	for _, a := range c.mirror.FailedStarts() {
		allocLines = append(allocLines, fmt.Sprint("failed start ", a.ID, " ", a.StartFailure.Why))
	}
	return viewOf(hosts, unplaced, jobLines, allocLines)
}

// compare fails the test unless the mirror equals Nomad's lists. Only a comparison during which Nomad
// changed nothing counts, since its schedulers may still be at work.
func (c *cluster) compare(after string) {
	c.Helper()
	testkit.Eventually(c.T, nomadtest.Wait, "rest in Nomad", func() error {
		before, err := c.mirror.indexes(c.Context())
		testkit.NoError(c.T, err)
		got, want := c.mirrored(), c.listed()
		now, err := c.mirror.indexes(c.Context())
		testkit.NoError(c.T, err)
		if now != before {
			return errors.New("it still changes")
		}
		if !slices.Equal(got, want) {
			c.Fatalf("after %q the mirror has\n%s\n\nand Nomad\n%s", after, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
}

func TestMirrorEqualsNomadUnderRandomChanges(t *testing.T) {
	c := startCluster(t)
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	for _, state := range []int{streamWorks, streamFrozen, streamWorks, streamRefused, streamWorks} {
		c.link.setStream(state)
		steps := 8
		if state == streamWorks {
			c.compare(c.changeAtRandom(random)) // while the stream is gone
			c.awaitStream()
			steps = 30
		}
		for range steps {
			c.compare(c.changeAtRandom(random))
		}
	}
}

// Only a purge of a node without allocations, which has no event, may need a list.
func TestEventsAloneKeepTheMirrorCurrent(t *testing.T) {
	c := startCluster(t)
	c.awaitStream()
	c.link.refusesLists.Store(true)
	c.register(0)
	c.register(1)
	c.submit("web", api.JobTypeService, 9) // one more than fits
	testkit.Eventually(c.T, nomadtest.Wait, "placement", func() error {
		if !slices.ContainsFunc(c.listed(), func(line string) bool { return strings.HasPrefix(line, "unplaced") }) {
			return errors.New("none yet")
		}
		return nil
	})
	c.compare("a submission")
	services, err := c.mirror.WatchServices().Next(t.Context())
	if err != nil || len(services) != 1 || services[0].Serves.Job != "web" {
		t.Errorf("got the services %+v, %v", services, err)
	}

	allocs, _, err := c.api.Allocations().List(nil)
	testkit.NoError(t, err)
	ours := allocs[0].NodeID
	other := nodeID(0)
	if other == ours {
		other = nodeID(1)
	}
	woken, asleep := c.mirror.NextAllocationChange(ours), c.mirror.NextAllocationChange(other)
	c.report(allocs[0], api.AllocClientStatusRunning)
	c.compare("a start")
	if !isClosed(woken) || isClosed(asleep) {
		t.Errorf("the allocation's node is woken: %v; another: %v", isClosed(woken), isClosed(asleep))
	}

	_, _, err = c.api.Jobs().Deregister("web", true, nil)
	testkit.NoError(t, err)
	c.compare("the job's purge")

	waiting := c.mirror.NextAllocationChange("idle")
	c.link.setStream(streamRefused)
	<-waiting // nothing may wait for events that don't come
}

func TestAListWakesTheNodesWhoseEventsAreLost(t *testing.T) {
	c := startCluster(t)
	c.register(0)
	c.awaitStream()
	c.link.setStream(streamFrozen)
	woken, asleep := c.mirror.NextAllocationChange(nodeID(0)), c.mirror.NextAllocationChange("idle")
	c.submit("web", api.JobTypeService, 1)
	testkit.Eventually(c.T, nomadtest.Wait, "placement", func() error {
		testkit.NoError(t, c.mirror.Sync(t.Context()))
		if len(c.mirror.HoldingRoom("*")) == 0 {
			return errors.New("none yet")
		}
		return nil
	})
	if !isClosed(woken) || isClosed(asleep) {
		t.Errorf("the allocation's node is woken: %v; another: %v", isClosed(woken), isClosed(asleep))
	}
	if c.mirror.IsIdle(nodeID(0)) || !c.mirror.IsIdle("idle") {
		t.Error("only the node without an allocation should be idle")
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestAViewThatIsBehindIsAnError(t *testing.T) {
	c := startCluster(t)
	c.awaitStream()
	c.link.setStream(streamFrozen)
	c.link.refusesLists.Store(true)
	before := c.mirror.SyncedAt()
	c.register(0)
	ctx, cancel := context.WithTimeout(t.Context(), 4*streamLag)
	defer cancel()
	if err := c.mirror.Sync(ctx); !errors.Is(err, nomad.ErrUnreachable) || c.mirror.SyncedAt() != before {
		t.Fatalf("a mirror without the new node says %v, and that it was current at %v", err, c.mirror.SyncedAt())
	}
	c.link.refusesLists.Store(false)
	c.compare("lists work again")
}

func TestMirrorFollowsARestore(t *testing.T) {
	c := startCluster(t)
	c.register(0)
	c.submit("old", api.JobTypeBatch, 0)
	snapshot, err := c.api.Operator().Snapshot(nil)
	testkit.NoError(t, err)
	saved, err := io.ReadAll(snapshot)
	testkit.NoError(t, errors.Join(err, snapshot.Close()))
	for _, state := range []int{streamWorks, streamFrozen, streamRefused} {
		c.link.setStream(streamWorks)
		c.awaitStream()
		c.register(1)
		c.submit("new", api.JobTypeService, 1)
		c.compare("changes")
		if state != streamWorks {
			c.link.setStream(state)
		}
		_, err = c.api.Operator().SnapshotRestore(bytes.NewReader(saved), nil)
		testkit.NoError(t, err)
		c.compare(fmt.Sprint("a restore, with the stream in state ", state))
		if got := c.mirror.Job(nomad.JobID{Namespace: "default", ID: "new"}); got != nil {
			t.Fatalf("the mirror has kept %+v", got)
		}
	}
}

// A list's answer is older than the events that arrive while it is on its way.
func TestEventsDuringAListAreKept(t *testing.T) {
	m := New(nil, nil)
	m.streamBegan(func() {})
	m.listing = true
	for index, status := range map[uint64]string{9: "blocked", 11: "complete"} {
		e := event{}
		e.Payload.Evaluation = &api.Evaluation{ID: fmt.Sprint(index), Status: status}
		m.apply(&batch{Index: index, Events: []event{e}})
	}
	listed := []*api.Evaluation{{ID: "11", Status: "blocked"}, {ID: "old", Status: "blocked"}}
	m.install(listing{kind: evaluations, index: 10, replace: func(s *store) { s.replaceEvaluations(listed) }})
	if blocked := m.Blocked(); len(blocked) != 1 || blocked[0].ID != "old" || m.tables[evaluations].complete != 11 {
		t.Errorf("got %+v, complete up to %d", blocked, m.tables[evaluations].complete)
	}
}
