package nomadstate

import (
	"cmp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// Datacenters returns the datacenters of Joule's nodes in any state, by node pool.
func (m *Mirror) Datacenters() map[string][]string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	byPool := map[string][]string{}
	for id, node := range m.store.nodes {
		pool := cmp.Or(node.NodePool, api.NodePoolDefault)
		if m.store.attribute(id, nomad.HostAttribute) != "" && !slices.Contains(byPool[pool], node.Datacenter) {
			byPool[pool] = append(byPool[pool], node.Datacenter)
		}
	}
	return byPool
}
