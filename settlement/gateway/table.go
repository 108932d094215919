package gateway

import (
	"crypto/ed25519"
	"maps"
	"slices"
	"strings"
	"sync"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Table is the routing table. It merges what each settlement server reports of the
// services. It is safe for concurrent use.
type Table struct {
	tunnels Tunnels
	limits  *Limits
	domain  string // with a dot in front
	proofs  *proofs
	surges  surgeNotifier
	ready   chan struct{} // closed when the first view is complete

	mu        sync.RWMutex
	views     []*view
	services  map[uint32]*service
	names     map[string][]uint32 // pools that want a name, the oldest first
	customers map[string]*customer
	hosts     map[string]int // by host key, how many services have a member there, and callers in views
	private   map[privateName]*service
	attestKey []byte // nil: no server has sent one
}

// view is one server's report of the services.
type view struct {
	t        *Table
	live     bool
	synced   bool
	services map[uint32]*joulev1.Service
	resent   map[uint32]bool        // the pools reported since a reconnect; nil once the list is complete
	callers  map[uint64]knownCaller // by lease
	stream   int                    // counts its reconnects
}

// NewTable returns a table without services, whose addresses are below domain.
func NewTable(domain string, limits Limits, tunnels Tunnels) *Table {
	return &Table{tunnels: tunnels, limits: &limits, domain: "." + strings.ToLower(strings.Trim(domain, ".")), services: map[uint32]*service{},
		names: map[string][]uint32{}, customers: map[string]*customer{}, hosts: map[string]int{}, private: map[privateName]*service{}, ready: make(chan struct{})}
}

// addView returns an empty view for one more server.
func (t *Table) addView() *view {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := &view{t: t, services: map[uint32]*joulev1.Service{}, callers: map[uint64]knownCaller{}}
	t.views = append(t.views, v)
	return v
}

// connected starts a resynchronisation. The old entries stay until the server has sent its
// whole list.
func (v *view) connected() {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	v.live, v.resent = true, map[uint32]bool{}
	v.stream++
}

// lost marks the server as disconnected, so that its entries count only while no server is
// connected.
func (v *view) lost() {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	v.live = false
	v.t.merge(slices.Collect(maps.Keys(v.services)))
}

// remove drops the view of a server that has left the cluster, unless no other view is
// complete. Its stale entries would otherwise return whenever no server is connected.
func (v *view) remove() {
	t := v.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.views, func(o *view) bool { return o != v && o.synced }) {
		t.views = slices.DeleteFunc(t.views, func(o *view) bool { return o == v })
		for lease := range v.callers {
			v.dropCaller(lease)
		}
		t.merge(slices.Collect(maps.Keys(v.services)))
	}
}

// apply applies a server's message to its view and to the table.
func (v *view) apply(m *joulev1.FollowResponse) {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	v.applyCallers(m)
	if len(m.AttestationKey) > 0 {
		v.t.attestKey = m.AttestationKey
	}
	var changed []uint32
	for _, s := range m.Services {
		v.services[s.Pool] = s
		if v.resent != nil {
			v.resent[s.Pool] = true
		}
		changed = append(changed, s.Pool)
	}
	for _, id := range m.Gone {
		delete(v.services, id)
		changed = append(changed, id)
	}
	if m.Whole && v.resent != nil {
		for id := range v.services {
			if !v.resent[id] {
				delete(v.services, id)
				changed = append(changed, id)
			}
		}
		v.resent, v.synced = nil, true
	}
	v.t.merge(changed)
	if v.synced && !v.t.Ready() {
		close(v.t.ready)
	}
}

// merge recomputes the given pools' services from all views; mu is held.
func (t *Table) merge(pools []uint32) {
	for _, id := range pools {
		knows := func(v *view) bool { return v.live && (v.resent == nil || v.resent[id]) }
		anyKnows := slices.ContainsFunc(t.views, knows)
		var reports []*joulev1.Service
		for _, v := range t.views {
			if s := v.services[id]; s != nil && (!anyKnows || knows(v)) {
				reports = append(reports, s)
			}
		}
		t.put(id, mergeReports(reports, anyKnows))
	}
}

// put creates or updates a service and its names, or removes it if now is nil; mu is held.
func (t *Table) put(id uint32, now *joulev1.Service) {
	old := t.services[id]
	if old != nil && now != nil && (old.spec.Customer != now.Customer || privateNameOf(old.spec) != privateNameOf(now)) {
		t.put(id, nil) // the ledger was restored, and has given the number to another pool
		old = nil
	}
	var was, is []string
	if old != nil {
		was = t.namesOf(old.spec)
	}
	if now != nil {
		is = t.namesOf(now)
	}
	if old != nil {
		for _, k := range old.spec.HostKeys {
			t.hosts[string(k)]--
			if t.hosts[string(k)] == 0 {
				delete(t.hosts, string(k))
			}
		}
	}
	for _, k := range now.GetHostKeys() {
		t.hosts[string(k)]++
	}
	if !slices.Equal(was, is) {
		for _, n := range was {
			t.names[n] = slices.DeleteFunc(t.names[n], func(p uint32) bool { return p == id })
			if len(t.names[n]) == 0 {
				delete(t.names, n)
				if t.proofs != nil {
					t.proofs.forget(n)
				}
			}
		}
		for _, n := range is {
			t.names[n] = append(t.names[n], id)
			slices.Sort(t.names[n])
		}
	}
	switch {
	case now == nil && old != nil:
		delete(t.services, id)
		if name := privateNameOf(old.spec); t.private[name] == old {
			delete(t.private, name)
		}
		old.shutDown()
	case now != nil && old == nil:
		if t.customers[now.Customer] == nil {
			t.customers[now.Customer] = &customer{limits: t.limits}
		}
		old = &service{pool: id, customer: t.customers[now.Customer], surges: &t.surges}
		t.services[id], t.private[privateNameOf(now)] = old, old
		fallthrough
	case now != nil:
		old.update(t.tunnels, now)
	}
}

// namesOf returns a service's host names. It ignores custom names below the gateway's
// domain, which could be another service's address.
func (t *Table) namesOf(s *joulev1.Service) []string {
	if s.Private {
		return nil
	}
	short, shortFlat := joulev1.ShortAddresses(s.Address, s.FlatAddress)
	names := []string{s.Address + t.domain, short + t.domain}
	if s.FlatAddress != "" {
		names = append(names, s.FlatAddress+t.domain, shortFlat+t.domain)
	}
	for _, n := range s.Names {
		if !strings.HasSuffix("."+n, t.domain) {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// mergeReports combines several servers' reports of a service. A slot's holder is the one
// with the highest epoch. It counts as late only if more servers miss it than hear it,
// since one server may have lost its own connection, and never while no server is connected
// (!live).
func mergeReports(reports []*joulev1.Service, live bool) *joulev1.Service {
	if len(reports) == 0 {
		return nil
	}
	newest := reports[0]
	holders := map[uint32]*joulev1.ServiceSlot{}
	runs, late, resting := map[uint32]int{}, map[uint32]int{}, map[uint32]bool{}
	for _, s := range reports {
		for _, slot := range s.Slots {
			at := holders[slot.Slot]
			if at == nil || slot.Epoch > at.Epoch {
				holders[slot.Slot], runs[slot.Slot], late[slot.Slot], resting[slot.Slot] = slot, 0, 0, false
				if at != nil {
					newest = s
				}
			}
			if slot.Epoch == holders[slot.Slot].Epoch {
				resting[slot.Slot] = resting[slot.Slot] || slot.Resting && live // the leader alone says so
				switch slot.State {
				case joulev1.SlotState_SLOT_STATE_RUNNING:
					runs[slot.Slot]++
				case joulev1.SlotState_SLOT_STATE_LATE:
					late[slot.Slot]++
				}
			}
		}
	}
	out := &joulev1.Service{Pool: newest.Pool, Customer: newest.Customer, Namespace: newest.Namespace, Job: newest.Job, Group: newest.Group, Address: newest.Address, FlatAddress: newest.FlatAddress,
		Names: newest.Names, MaxConcurrency: newest.MaxConcurrency, RetryAll: newest.RetryAll, Affinity: newest.Affinity,
		MaxWebsockets: newest.MaxWebsockets, RetryNever: newest.RetryNever, WaitMs: newest.WaitMs, StartMs: newest.StartMs, Members: mergeMembers(reports)}
	mergeKeys(out, reports)
	keys := map[string]bool{}
	for _, s := range reports {
		// Older servers don't know these keys.
		out.Tcp, out.Passthrough, out.Private = out.Tcp || s.Tcp, out.Passthrough || s.Passthrough, out.Private || s.Private
		for _, k := range s.HostKeys {
			if !keys[string(k)] {
				keys[string(k)] = true
				out.HostKeys = append(out.HostKeys, k)
			}
		}
	}
	for _, n := range slices.Sorted(maps.Keys(holders)) {
		h := holders[n]
		state := joulev1.SlotState_SLOT_STATE_WAITING
		switch {
		case runs[n]+late[n] > 0 && (runs[n] >= late[n] || !live):
			state = joulev1.SlotState_SLOT_STATE_RUNNING
		case late[n] > 0:
			state = joulev1.SlotState_SLOT_STATE_LATE
		}
		out.Slots = append(out.Slots, &joulev1.ServiceSlot{Slot: h.Slot, LeaseId: h.LeaseId, Epoch: h.Epoch, Host: h.Host, HostKey: h.HostKey, State: state, Resting: resting[n]})
	}
	return out
}

// Known reports whether the host with this key has a member of any service, or a caller.
func (t *Table) Known(key ed25519.PublicKey) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.hosts[string(key)] > 0
}

// ConnectedServers counts the settlement servers whose stream is open.
func (t *Table) ConnectedServers() (n int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, v := range t.views {
		if v.live {
			n++
		}
	}
	return n
}

// Ready reports whether some server has sent the whole list of services.
func (t *Table) Ready() bool {
	select {
	case <-t.ready:
		return true
	default:
		return false
	}
}

// Load is one service's load, for metrics.
type Load struct {
	Customer, Address string
	*joulev1.ServiceLoad
	Waits Waits
}

// Loads returns the load of every service.
func (t *Table) Loads() []Load {
	t.mu.RLock()
	defer t.mu.RUnlock()
	out := make([]Load, 0, len(t.services))
	for _, s := range t.services {
		l, _ := s.load(nil)
		out = append(out, Load{s.spec.Customer, s.spec.Address, l, s.waits.sum()})
	}
	return out
}

// all returns the services.
func (t *Table) all() []*service {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.services))
}
