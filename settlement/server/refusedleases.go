package server

import (
	"maps"
	"sync"
)

// refusedLeases counts the leases that enrolled hosts asked for in vain, by reason.
type refusedLeases struct {
	mu     sync.Mutex
	counts map[string]uint64
}

func (r *refusedLeases) note(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil {
		r.counts = map[string]uint64{}
	}
	r.counts[reasonOf(err)]++
}

// RefusedLeases is how many leases this server has refused, by reason. The reasons that raise an
// alarm are there from the start, because Prometheus misses the first increase of a new series.
func (s *Server) RefusedLeases() map[string]uint64 {
	out := map[string]uint64{"unavailable": 0, "not_leader": 0, "overloaded": 0, "no_rate": 0, "no_allocation": 0, "wrong_node": 0, "not_found": 0}
	s.refusedLeases.mu.Lock()
	defer s.refusedLeases.mu.Unlock()
	maps.Copy(out, s.refusedLeases.counts)
	return out
}
