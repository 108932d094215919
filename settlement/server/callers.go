package server

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// callers are the open leases whose tasks use private names. Hosts name them, the ledger says
// whose they are, and gateways admit connections by that (rule W10).
type callers struct {
	mu     sync.Mutex
	all    map[uint64]*joulev1.PrivateCaller
	shared *callerList // nil: nobody has listed them since the last change
}

// callerList is an immutable copy of the callers.
type callerList struct {
	all      map[uint64]*joulev1.PrivateCaller
	outdated chan struct{}
}

func (c *callers) list() (_ *callerList, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shared == nil {
		c.shared = &callerList{maps.Clone(c.all), make(chan struct{})}
	}
	return c.shared, c.shared.outdated
}

// notifyChanged wakes those who have a list; mu is held.
func (c *callers) notifyChanged() {
	if c.shared != nil {
		close(c.shared.outdated)
		c.shared = nil
	}
}

// add registers a lease if it is open and the host's own. known is false if this server's
// ledger doesn't have the lease yet.
func (c *callers) add(l *ledger.Ledger, host ledger.HostID, id uint64) (known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := l.Place(ledger.LeaseID(id))
	if !ok || at.Closed || at.Host != host || c.all[id] != nil {
		return ok
	}
	lease, _ := l.Lease(ledger.LeaseID(id))
	customer, _ := l.CustomerByID(lease.Customer)
	h, _ := l.HostByID(host)
	if c.all == nil {
		c.all = map[uint64]*joulev1.PrivateCaller{}
	}
	c.all[id] = &joulev1.PrivateCaller{LeaseId: id, HostKey: h.PublicKey[:], Namespace: customer.Namespace, Name: lease.Job + "." + lease.Group}
	c.notifyChanged()
	return true
}

func (c *callers) dropEnded(l *ledger.Ledger) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.all {
		if at, _ := l.Place(ledger.LeaseID(id)); at.Closed {
			delete(c.all, id)
			c.notifyChanged()
		}
	}
}

// registerCallers registers the callers that a heartbeat names, and tells their host of the gateways.
func (s *sessionServer) registerCallers(sess *session, beat *joulev1.Heartbeat) error {
	ids := beat.CallerLeaseIds
	if len(ids) == 0 {
		return nil
	}
	if len(ids) > wire.HeartbeatLeasesMax {
		return invalid("heartbeat: caller_lease_ids: at most %d, got %d", wire.HeartbeatLeasesMax, len(ids))
	}
	if !slices.Equal(ids, sess.members.callers) {
		if err := s.node.ReadHere(func(l *ledger.Ledger) {
			sess.members.callers = slices.DeleteFunc(ids, func(id uint64) bool { return !s.callers.add(l, sess.host.ID, id) })
		}); err != nil {
			return err
		}
	}
	return s.sendGateways(sess, nil)
}

// sentCallers is what a gateway has been told.
type sentCallers struct{ last *callerList }

// diff returns messages with the callers that have come or gone since the last call.
func (s *sentCallers) diff(now *callerList) (out []*joulev1.FollowResponse) {
	before := cmp.Or(s.last, &callerList{})
	s.last = now
	if before == now {
		return nil
	}
	message := func() *joulev1.FollowResponse {
		if n := len(out); n == 0 || len(out[n-1].Callers)+len(out[n-1].CallersGone) == servicesInMessage {
			out = append(out, &joulev1.FollowResponse{})
		}
		return out[len(out)-1]
	}
	for id, c := range now.all {
		if before.all[id] == nil {
			m := message()
			m.Callers = append(m.Callers, c)
		}
	}
	for id := range before.all {
		if now.all[id] == nil {
			m := message()
			m.CallersGone = append(m.CallersGone, id)
		}
	}
	return out
}

// addCallerLoads adds one gateway's counts to sum, which is sorted by name.
func addCallerLoads(sum, more []*joulev1.CallerLoad) []*joulev1.CallerLoad {
	for _, l := range more {
		i, ok := slices.BinarySearchFunc(sum, l.Name, func(c *joulev1.CallerLoad, name string) int { return cmp.Compare(c.Name, name) })
		if !ok {
			sum = slices.Insert(sum, i, &joulev1.CallerLoad{Name: l.Name})
		}
		sum[i].Connections += l.Connections
		sum[i].InBytes += l.InBytes
		sum[i].OutBytes += l.OutBytes
	}
	return sum
}
