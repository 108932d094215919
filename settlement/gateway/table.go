package gateway

import (
	"crypto/ed25519"
	"maps"
	"slices"
	"strings"
	"sync"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Table has the services as the settlement servers tell of them, each by itself. It is safe
// for concurrent use.
type Table struct {
	tunnels Tunnels
	limits  *Limits
	domain  string // with a dot in front
	proofs  *proofs
	alarms  alarms

	mu        sync.RWMutex
	views     []*view
	services  map[uint32]*service
	names     map[string][]uint32 // pools that want a name, the oldest first
	customers map[string]*customer
	hosts     map[string]int // keys of hosts, with how many services each has a part in
}

// view is what one server says.
type view struct {
	t        *Table
	live     bool
	whole    bool
	services map[uint32]*joulev1.Service
	said     map[uint32]bool // since it was connected; nil: it has said all
}

// NewTable returns a table without services, whose addresses are below domain.
func NewTable(domain string, limits Limits, tunnels Tunnels) *Table {
	return &Table{tunnels: tunnels, limits: &limits, domain: "." + strings.ToLower(strings.Trim(domain, ".")), services: map[uint32]*service{},
		names: map[string][]uint32{}, customers: map[string]*customer{}, hosts: map[string]int{}}
}

// add makes room for what one more server says.
func (t *Table) add() *view {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := &view{t: t, services: map[uint32]*joulev1.Service{}}
	t.views = append(t.views, v)
	return v
}

// connected begins a new account of a server's. What it said before stays until it has said
// all, or for as long as no server is heard.
func (v *view) connected() {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	v.live, v.said = true, map[uint32]bool{}
}

// lost says that the server isn't heard any more: the others' word counts.
func (v *view) lost() {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	v.live = false
	v.t.merge(slices.Collect(maps.Keys(v.services)))
}

// remove forgets a lost server that isn't followed any more, provided that another has told all
// services. Else its old word would count again whenever no server is heard.
func (v *view) remove() {
	t := v.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.views, func(o *view) bool { return o != v && o.whole }) {
		t.views = slices.DeleteFunc(t.views, func(o *view) bool { return o == v })
		t.merge(slices.Collect(maps.Keys(v.services)))
	}
}

// hear takes a server's message.
func (v *view) hear(m *joulev1.FollowResponse) {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	var changed []uint32
	for _, s := range m.Services {
		v.services[s.Pool] = s
		if v.said != nil {
			v.said[s.Pool] = true
		}
		changed = append(changed, s.Pool)
	}
	for _, id := range m.Gone {
		delete(v.services, id)
		changed = append(changed, id)
	}
	if m.Whole && v.said != nil {
		for id := range v.services {
			if !v.said[id] {
				delete(v.services, id)
				changed = append(changed, id)
			}
		}
		v.said, v.whole = nil, true
	}
	v.t.merge(changed)
}

// merge puts together what the servers say of pools; mu is held.
func (t *Table) merge(pools []uint32) {
	for _, id := range pools {
		knows := func(v *view) bool { return v.live && (v.said == nil || v.said[id]) }
		anyKnows := slices.ContainsFunc(t.views, knows)
		var said []*joulev1.Service
		for _, v := range t.views {
			if s := v.services[id]; s != nil && (!anyKnows || knows(v)) {
				said = append(said, s)
			}
		}
		t.put(id, together(said, anyKnows))
	}
}

// put makes a service what it is now; nil: it is gone. mu is held.
func (t *Table) put(id uint32, now *joulev1.Service) {
	old := t.services[id]
	var was, is []string
	if old != nil {
		was = t.namesOf(old.rules)
	}
	if now != nil {
		is = t.namesOf(now)
	}
	if old != nil {
		for _, k := range old.rules.HostKeys {
			if t.hosts[string(k)]--; t.hosts[string(k)] == 0 {
				delete(t.hosts, string(k))
			}
		}
	}
	for _, k := range now.GetHostKeys() {
		t.hosts[string(k)]++
	}
	if !slices.Equal(was, is) {
		for _, n := range was {
			if t.names[n] = slices.DeleteFunc(t.names[n], func(p uint32) bool { return p == id }); len(t.names[n]) == 0 {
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
		old.end()
	case now != nil && old == nil:
		if t.customers[now.Customer] == nil {
			t.customers[now.Customer] = &customer{limits: t.limits}
		}
		old = &service{pool: id, customer: t.customers[now.Customer], alarms: &t.alarms}
		t.services[id] = old
		fallthrough
	case now != nil:
		old.update(t.tunnels, now)
	}
}

// namesOf are the host names that a service is reached by. Those of its customer's choice
// can't be below the gateway's domain, where they might be another service's address.
func (t *Table) namesOf(s *joulev1.Service) []string {
	names := []string{s.Address + t.domain}
	if s.FlatAddress != "" {
		names = append(names, s.FlatAddress+t.domain)
	}
	for _, n := range s.Names {
		if !strings.HasSuffix("."+n, t.domain) {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// together makes one of what several servers say of a service. A slot's holder is the one
// with the latest epoch. It is late when more servers miss it than hear it: one of them may
// have lost its own connection. Without a server that is heard, nobody is late.
func together(said []*joulev1.Service, live bool) *joulev1.Service {
	if len(said) == 0 {
		return nil
	}
	newest := said[0]
	holders := map[uint32]*joulev1.ServiceSlot{}
	runs, late, resting := map[uint32]int{}, map[uint32]int{}, map[uint32]bool{}
	for _, s := range said {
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
		MaxWebsockets: newest.MaxWebsockets, RetryNever: newest.RetryNever, WaitMs: newest.WaitMs, StartMs: newest.StartMs, Members: mergeMembers(said)}
	keys := map[string]bool{}
	for _, s := range said {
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

// Known says whether a key is that of a host with a part in a service.
func (t *Table) Known(key ed25519.PublicKey) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.hosts[string(key)] > 0
}

// Heard is how many settlement servers are heard.
func (t *Table) Heard() (n int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, v := range t.views {
		if v.live {
			n++
		}
	}
	return n
}

// Ready says whether a server has told all services once.
func (t *Table) Ready() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.ContainsFunc(t.views, func(v *view) bool { return v.whole })
}

// Load is what a service has to do, for who shows it.
type Load struct {
	Customer, Address string
	*joulev1.ServiceLoad
	Waits Waits
}

// Loads returns what all services have to do.
func (t *Table) Loads() []Load {
	t.mu.RLock()
	defer t.mu.RUnlock()
	out := make([]Load, 0, len(t.services))
	for _, s := range t.services {
		l, _ := s.load(nil)
		out = append(out, Load{s.rules.Customer, s.rules.Address, l, s.waits.sum()})
	}
	return out
}

// all returns the services.
func (t *Table) all() []*service {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.services))
}
