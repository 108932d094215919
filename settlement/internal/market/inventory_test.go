package market

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// However slowly Nomad answers, a small market is listed for each submission, and a large one isn't.
func TestOnlyALargeMarketUsesAnOldListing(t *testing.T) {
	for nodes, want := range map[int]int{smallMarket: 2, smallMarket + 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			listings := 0
			v := &inventory{list: func(context.Context) ([]nomad.Node, error) {
				listings++
				time.Sleep(time.Second)
				return make([]nomad.Node, nodes), nil
			}}
			for range 2 {
				if _, err := v.current(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if listings != want {
				t.Errorf("%d nodes were listed %d times, want %d", nodes, listings, want)
			}
		})
	}
}

// A claim takes room until a listing shows its allocation, and isn't counted beside that.
func TestClaimedRoomCountsOnce(t *testing.T) {
	const hostMiB, taskMiB = 1000, 100
	node := &api.NodeListStub{ID: "n", Status: api.NodeStatusReady, NodeResources: &api.NodeResources{Memory: api.NodeMemoryResources{MemoryMB: hostMiB}},
		Drivers: map[string]*api.DriverInfo{"joule": {Attributes: map[string]string{nomad.HostAttribute: "h"}}}}
	task := map[string]*api.AllocatedTaskResources{"t": {Memory: api.AllocatedMemoryResources{MemoryMB: taskMiB}}}
	for name, tc := range map[string]struct {
		before, after []string // the jobs of the host's allocations in two listings
		taken         int64
	}{
		"not placed yet":        {nil, nil, 1},
		"placed":                {nil, []string{"j"}, 1},
		"another job is placed": {nil, []string{"other"}, 2},
		"a second one waits":    {[]string{"j"}, []string{"j"}, 2},
		"a second one is there": {[]string{"j"}, []string{"j", "j"}, 2},
	} {
		listings := make(chan []string, 2)
		listings <- tc.before
		listings <- tc.after
		mux := http.NewServeMux()
		mux.HandleFunc("/v1/nodes", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode([]any{node}) })
		mux.HandleFunc("/v1/allocations", func(w http.ResponseWriter, _ *http.Request) {
			allocs := []api.AllocationListStub{}
			for _, job := range <-listings {
				allocs = append(allocs, api.AllocationListStub{NodeID: "n", Namespace: "acme", JobID: job, AllocatedResources: &api.AllocatedResources{Tasks: task}})
			}
			_ = json.NewEncoder(w).Encode(allocs)
		})
		server := httptest.NewServer(mux)
		defer server.Close()
		client, err := nomad.NewClient(server.URL, "")
		if err != nil {
			t.Fatal(err)
		}
		job := newJob()
		job.Namespace = new("acme")
		job.TaskGroups[0].Tasks[0].Require(&api.Resources{MemoryMB: new(taskMiB)})
		g, err := stateOf(job, job.TaskGroups[0], nil)
		if err != nil {
			t.Fatal(err)
		}

		v := &inventory{list: client.Nodes, listing: make(chan struct{})}
		v.fetch(t.Context())
		v.claim(g, []*Quote{{Node: v.nodes[0]}})
		v.claims[0].at = time.Now().Add(time.Hour) // so that it doesn't expire
		v.listing = make(chan struct{})
		v.fetch(t.Context())
		if _, free, _ := v.nodes[0].Free(); free != hostMiB-tc.taken*taskMiB {
			t.Errorf("%s: %d MiB are free, want room taken for %d tasks", name, free, tc.taken)
		}
	}
}
