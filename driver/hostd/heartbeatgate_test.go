package hostd

import (
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// heartbeatGate decides whether the rig's server acknowledges heartbeats, which renews slot leases.
type heartbeatGate struct {
	mu      sync.Mutex
	closed  bool
	longest time.Duration // the longest slot lease that was granted; a busy host asks for longer ones
}

// gateHeartbeats returns an open gate. Call it before the first task starts.
func (r *rig) gateHeartbeats() *heartbeatGate {
	g := &heartbeatGate{}
	r.srv.Set(func(h *sessiontest.Hooks) { h.Beat = g.pass })
	return g
}

func (g *heartbeatGate) pass(hb *joulev1.Heartbeat) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.longest = max(g.longest, time.Duration(hb.GetTermMs())*time.Millisecond)
	return true
}

func (g *heartbeatGate) acknowledge(yes bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = !yes
}

// letSlotLeaseEnd closes the gate, and returns when every slot lease that was granted has ended.
func (g *heartbeatGate) letSlotLeaseEnd() {
	g.mu.Lock()
	g.closed = true
	longest := g.longest
	g.mu.Unlock()
	time.Sleep(longest)
}
