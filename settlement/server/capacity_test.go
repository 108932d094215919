package server_test

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// inventory is a Nomad that answers from a table.
type inventory struct {
	nodes []nomad.Node
	waits []nomad.Unplaced
	err   error
}

func (i *inventory) Nodes(context.Context) ([]nomad.Node, error) { return i.nodes, i.err }

func (i *inventory) Unplaced(context.Context) ([]nomad.Unplaced, error) { return i.waits, i.err }

func TestGetCapacity(t *testing.T) {
	f := start(t)
	f.world()
	large := nomad.Amount{MilliCores: 8000, MemoryMiB: 16_000, GPUs: 2}
	f.inventory.nodes = []nomad.Node{
		{Host: "h1", Open: true, Total: large, Allocs: map[string]nomad.Amount{"a": {MilliCores: 500, MemoryMiB: 1000, GPUs: 1}}},
		{Host: "another-cluster's", Open: true, Total: large}}
	f.inventory.waits = []nomad.Unplaced{{Namespace: "acme", Job: "j", Group: "g", Count: 2, Why: "no host"}}
	r, err := f.api.GetCapacity(t.Context(), &joulev1.GetCapacityRequest{})
	f.ok(err)
	of := func(cores, memory, gpus uint32) *joulev1.Resources {
		return &joulev1.Resources{MilliCores: cores, MemoryMib: memory, Gpus: gpus}
	}
	want := &joulev1.GetCapacityResponse{Hosts: []*joulev1.CapacityOfHosts{{Class: "crowd", Supplier: "lab", Hosts: 1,
		Total: of(8000, 16_000, 2), Used: of(500, 1000, 1), Standby: of(0, 0, 0), Free: of(7500, 15_000, 1)}},
		Unplaced: []*joulev1.UnplacedWork{{Namespace: "acme", Job: "j", Group: "g", Count: 2, Why: "no host"}}}
	if !proto.Equal(r, want) {
		t.Errorf("got %v, want %v", r, want)
	}
	f.inventory.waits = make([]nomad.Unplaced, 1001)
	if r, err = f.api.GetCapacity(t.Context(), &joulev1.GetCapacityRequest{}); err != nil || !r.More {
		t.Errorf("a list that is cut: got more %v, %v", r.GetMore(), err)
	}
	f.inventory.err = nomad.ErrForbidden
	if _, err := f.api.GetCapacity(t.Context(), &joulev1.GetCapacityRequest{}); err == nil {
		t.Error("a refusal of Nomad's: got an answer")
	}
}
