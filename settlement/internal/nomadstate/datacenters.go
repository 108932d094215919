package nomadstate

import (
	"cmp"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// datacenter is a datacenter within a node pool.
type datacenter struct{ pool, name string }

func datacenterOf(n *api.NodeListStub) datacenter {
	return datacenter{cmp.Or(n.NodePool, api.NodePoolDefault), n.Datacenter}
}

// indexNode stores a node, and lists it in its datacenter if it is Joule's.
func (s *store) indexNode(n *api.NodeListStub) {
	s.nodes[n.ID] = n
	if s.attribute(n.ID, nomad.HostAttribute) != "" {
		s.inDatacenter.put(datacenterOf(n), n.ID, n)
	}
}

// Datacenters returns the datacenters of Joule's nodes in any state, by node pool.
func (m *Mirror) Datacenters() map[string][]string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	byPool := map[string][]string{}
	for dc := range m.store.inDatacenter {
		byPool[dc.pool] = append(byPool[dc.pool], dc.name)
	}
	return byPool
}
