package market

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// busyMarket has the empty host "broken", and other hosts whose memory is taken.
func busyMarket(t *testing.T, others ...string) (*Market, []*nomad.Node) {
	l, apply := newLedger(t)
	var nodes []*nomad.Node
	for i, name := range append(others, "broken") {
		apply(&ledger.EnrollHost{Name: name, Supplier: "s", Class: ledger.ClassCrowd, PublicKey: [32]byte{byte(1 + i)}})
		apply(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 1e9}})
		var holding []*api.AllocationListStub
		if name != "broken" {
			tasks := map[string]*api.AllocatedTaskResources{"t": {Memory: api.AllocatedMemoryResources{MemoryMB: 4096}}}
			holding = append(holding, &api.AllocationListStub{ID: name, AllocatedResources: &api.AllocatedResources{Tasks: tasks}})
		}
		nodes = append(nodes, nomad.NodeOf(nodeStub(name), holding))
	}
	return &Market{Ranker: Ranker{Ledger: replica{l}, Online: func(ledger.HostID) bool { return true }}}, nodes
}

func groupOfType(kind string) (*storedJob, *groupState) {
	job := newJob()
	job.Namespace, job.Type, job.Version = new("acme"), &kind, new(uint64(0))
	return &storedJob{Job: job}, testkit.Must(stateOf(job, job.TaskGroups[0], nil))
}

// placeable returns the hosts of a group's shortlist, or "all".
func placeable(g *groupState) string {
	if list := nomad.ShortlistOf(g.group); list != nil {
		return strings.Join(list.Hosts, " ")
	}
	return "all"
}

func TestR4_ASpoiledStartWaitsForABusyHost(t *testing.T) {
	for _, c := range []struct {
		kind   string
		code   startcode.Code
		others []string
		want   string // "": the job isn't submitted again
	}{
		{"batch", startcode.HostFailed, []string{"a", "b"}, "a b"},
		{"batch", startcode.Other, []string{"a", "b"}, "a b"},
		{"batch", startcode.BadJob, []string{"a", "b"}, ""},
		{"batch", startcode.Other, nil, ""},
		{"batch", startcode.GPUWithheld, []string{"a"}, "all"},
		{"service", startcode.HostFailed, []string{"a"}, "a"},
		{"service", startcode.Other, []string{"a"}, ""},
		{"service", startcode.GPUWithheld, []string{"a"}, ""},
	} {
		m, nodes := busyMarket(t, c.others...)
		job, g := groupOfType(c.kind)
		event := &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: fmt.Sprintf("no (code: %s)", c.code)}
		job.allocs = []*api.AllocationListStub{{ID: "1", TaskGroup: "g", NodeID: "broken", NodeName: "broken",
			TaskStates: map[string]*api.TaskState{"t": {Events: []*api.TaskEvent{event}}}}}
		got := ""
		if testkit.Must(m.retry(job, g, nodes, "1")) {
			got = placeable(g)
		}
		if got != c.want || got == "all" && job.Meta[refusedMeta] == "" {
			t.Errorf("%+v: got %q, with the metadata %v", c, got, job.Meta)
		}
	}
}

func TestH3_ACustomersWaitingJobsLeaveASpoiler(t *testing.T) {
	m, nodes := busyMarket(t, "a", "b")
	job, g := groupOfType("batch")
	g.spoilers = []string{"broken"}
	for _, want := range []bool{true, false} {
		if changed := testkit.Must(m.reconsider(job, g, nodes)); changed != want || placeable(g) != "a b" {
			t.Errorf("got %q, changed %v; want the busy hosts, once", placeable(g), changed)
		}
	}
	if testkit.Must(m.unblock(g, nodes)) {
		t.Errorf("the spoiler's room has changed the shortlist to %q", placeable(g))
	}
	g.spoilers = nil
	if !testkit.Must(m.unblock(g, nodes)) || placeable(g) != "all" {
		t.Errorf("once the failure is forgotten: got %q", placeable(g))
	}
}

func TestH3_ANewJobAvoidsASpoilerUnlessNoOtherHostFits(t *testing.T) {
	for want, others := range map[string][]string{"a": {"a"}, "all": nil} {
		m, nodes := busyMarket(t, others...)
		_, g := groupOfType("batch")
		g.spoilers = []string{"broken"}
		testkit.NoError(t, m.placeGroup(g, byShortlist, nodes, false))
		if got := placeable(g); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestR4_AWaitingJobReturnsToAnAvoidedHost(t *testing.T) {
	for name, c := range map[string]struct {
		others               []string
		failedAgo            time.Duration
		isRun, hasConstraint bool
		want                 string
	}{
		"another host is busy":      {others: []string{"a"}, want: "a"},
		"the other host is gone":    {want: "all"},
		"the fault may have passed": {others: []string{"a"}, failedAgo: nomadstate.SpoiledFor, want: "all"},
		"an attached run":           {isRun: true, hasConstraint: true, want: "all"},
		"the customer's constraint": {others: []string{"a"}, failedAgo: time.Hour, hasConstraint: true, want: "a"},
	} {
		m, nodes := busyMarket(t, c.others...)
		job, g := groupOfType("batch")
		event := &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: "no"}
		job.allocs = []*api.AllocationListStub{{ClientStatus: api.AllocClientStatusFailed, ModifyTime: time.Now().Add(-c.failedAgo).UnixNano(),
			TaskStates: map[string]*api.TaskState{"t": {Events: []*api.TaskEvent{event}}}}}
		if c.hasConstraint {
			g.group.Constrain(nomad.AvoidHost("broken"))
		}
		setShortlist(g.group, &nomad.Shortlist{Hosts: []string{"a"}, Avoided: []string{"broken"}})
		g.isRun, g.avoided = c.isRun, nomad.AvoidedHosts(g.group)
		changed := testkit.Must(m.reconsider(job, g, nodes))
		returns := c.want == "all"
		if got := placeable(g); got != c.want || changed != returns || returns && len(nomad.AvoidedHosts(g.group)) > 0 {
			t.Errorf("%s: got %q without %q, changed %v", name, got, nomad.AvoidedHosts(g.group), changed)
		}
	}
}

// spoiledStarts are written "HOST CODE IMAGES".
type spoiledStarts []string

func (spoiledStarts) HostOf(node string) (host, supplier string) { return node, "s" }

func (s spoiledStarts) Spoiled(string) (list []*nomadstate.Allocation) {
	for _, start := range s {
		words := strings.Fields(start)
		list = append(list, &nomadstate.Allocation{NodeID: words[0], StartFailure: &nomadstate.StartFailure{Code: startcode.Code(words[1]), Images: words[2]}})
	}
	return list
}

func TestH3_WhichHostsACustomerKeepsAwayFrom(t *testing.T) {
	for name, c := range map[string]struct {
		starts spoiledStarts
		want   []string
	}{
		"hosts that admit their faults": {spoiledStarts{"a host_failed other", "b host_failed app"}, []string{"a", "b"}},
		"the image fails on one host":   {spoiledStarts{"a start_failed app", "a start_failed app"}, []string{"a"}},
		"it fails on two":               {spoiledStarts{"a start_failed app", "b start_failed app"}, nil},
		"another image has failed":      {spoiledStarts{"a start_failed other"}, nil},
	} {
		if got := spoilersOf(&groupState{isBatch: true, images: "app"}, c.starts); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
