package gateway

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// callerWait is how long a call waits for the servers to tell of its lease and its service. A
	// new task may be quicker than they are.
	callerWait = 2 * time.Second
	// callerEvery is how often a call's lease is checked again.
	callerEvery = 10 * time.Second
	// callersMax bounds the groups that a service counts by name.
	callersMax = 32
)

// privateName is a name within a namespace. No name leads out of its namespace (rule W10).
type privateName struct{ namespace, name string }

func privateNameOf(s *joulev1.Service) privateName { return privateName{s.Namespace, s.PrivateName()} }

// knownCaller is a caller, and the view's stream that last told of it.
type knownCaller struct {
	*joulev1.PrivateCaller
	stream int
}

// applyCallers applies what a server's message says of callers; the table's mu is held.
func (v *view) applyCallers(m *joulev1.FollowResponse) {
	for _, c := range m.Callers {
		v.dropCaller(c.LeaseId)
		v.callers[c.LeaseId] = knownCaller{c, v.stream}
		v.t.hosts[string(c.HostKey)]++
	}
	for _, lease := range m.CallersGone {
		v.dropCaller(lease)
	}
	if !m.Whole {
		return
	}
	for lease, c := range v.callers {
		if c.stream != v.stream {
			v.dropCaller(lease)
		}
	}
}

func (v *view) dropCaller(lease uint64) {
	if c, ok := v.callers[lease]; ok {
		delete(v.callers, lease)
		v.t.hosts[string(c.HostKey)]--
		if v.t.hosts[string(c.HostKey)] == 0 {
			delete(v.t.hosts, string(c.HostKey))
		}
	}
}

// resolve returns who calls, and the service of that caller's namespace; nil for what is unknown.
// Disconnected servers count only while none is connected.
func (t *Table) resolve(call *tunnel.Call) (*joulev1.PrivateCaller, *service) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	anyLive := slices.ContainsFunc(t.views, func(v *view) bool { return v.live })
	for _, v := range t.views {
		if c, ok := v.callers[call.Lease]; ok && v.live == anyLive && bytes.Equal(c.HostKey, call.Host) {
			return c.PrivateCaller, t.private[privateName{c.Namespace, call.Name}]
		}
	}
	return nil, nil
}

// answerCall leads a task's connection to a service of the same customer.
func (s *Streams) answerCall(call tunnel.Call) {
	defer s.h.panics.catch(nil)
	caller, svc := s.h.table.resolve(&call)
	for end := time.Now().Add(callerWait); svc == nil && time.Now().Before(end); caller, svc = s.h.table.resolve(&call) {
		<-time.After(callerWait / 100)
	}
	switch {
	case svc == nil && !s.h.table.Ready():
		_ = call.Refuse(tunnel.NotRunning, errStarting.Error())
		return
	case caller == nil:
		_ = call.Refuse(tunnel.NotAllowed, fmt.Sprintf("the settlement servers know no open lease L%d of this host", call.Lease))
		return
	case svc == nil: // the same whether or not another customer has one
		group, job, _ := strings.Cut(strings.TrimSuffix(call.Name, ".internal"), ".")
		_ = call.Refuse(tunnel.NoService, fmt.Sprintf("namespace %q has no job %q with a service in group %q; other customers' services can't be reached", caller.Namespace, job, group))
		return
	case call.AsksDistance:
		svc.tellDistance(&call)
		return
	}
	b, err := s.connect(svc, caller.Namespace)
	if err != nil {
		_ = call.Refuse(tunnel.NotRunning, err.Error())
		return
	}
	defer b.close()
	if call.Take() != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	go func() {
		defer cancel()
		s.awaitLeaseEnd(ctx, &call)
	}()
	b.splice(ctx, call.Conn, svc.countCall(caller.Name))
}

// awaitLeaseEnd returns when ctx or a call's lease has ended. It looks twice, since a server that
// has just started doesn't know every caller yet.
func (s *Streams) awaitLeaseEnd(ctx context.Context, call *tunnel.Call) {
	for missed := 0; missed < 2; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(callerEvery):
		}
		missed++
		if caller, _ := s.h.table.resolve(call); caller != nil {
			missed = 0
		}
	}
}

// countCall counts a connection of a group, and returns that group's counts.
func (s *service) countCall(name string) *counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.callers == nil {
		s.callers = map[string]*counts{}
	}
	if s.callers[name] == nil && len(s.callers) >= callersMax {
		name = "others"
	}
	if s.callers[name] == nil {
		s.callers[name] = &counts{}
	}
	s.callers[name].requests.Add(1)
	return s.callers[name]
}

// callerLoads returns the counts of each group that has called; mu is held.
func (s *service) callerLoads() (out []*joulev1.CallerLoad) {
	for _, name := range slices.Sorted(maps.Keys(s.callers)) {
		c := s.callers[name]
		out = append(out, &joulev1.CallerLoad{Name: name, Connections: c.requests.Load(), InBytes: c.in.Load(), OutBytes: c.out.Load()})
	}
	return out
}
