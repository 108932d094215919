package nomadstate

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

func TestDatacentersFollowTheNodes(t *testing.T) {
	node := func(id, pool, datacenter string) *api.NodeListStub {
		driver := &api.DriverInfo{Attributes: map[string]string{nomad.HostAttribute: id}}
		return &api.NodeListStub{ID: id, NodePool: pool, Datacenter: datacenter, Drivers: map[string]*api.DriverInfo{"joule": driver}}
	}
	m := &Mirror{store: newStore()}
	check := func(when string, want map[string][]string) {
		t.Helper()
		got := m.Datacenters()
		for _, names := range got {
			slices.Sort(names)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}

	foreign := &api.NodeListStub{ID: "foreign", Datacenter: "north"}
	m.store.replaceNodes([]*api.NodeListStub{node("a", "", "east"), node("b", "default", "east"), node("c", "gpu", "west"), foreign})
	check("after a list", map[string][]string{"default": {"east"}, "gpu": {"west"}})
	m.store.putNode(node("a", "", "south"))
	check("after one of two nodes has moved", map[string][]string{"default": {"east", "south"}, "gpu": {"west"}})
	m.store.removeNode("b")
	m.store.removeNode("c")
	check("after two nodes are purged", map[string][]string{"default": {"south"}})
	m.store.replaceNodes(nil)
	check("after an empty list", map[string][]string{})
}
