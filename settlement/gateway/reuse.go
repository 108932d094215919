package gateway

import (
	"sync"
	"time"
)

// A task is busy from busyRequests requests within busyPeriod that can't be repeated. Only then do
// they reuse connections, and only those that were idle for less than briefIdle. Servers' keep-alive
// timeouts are seconds.
const (
	busyRequests = 100
	busyPeriod   = 500 * time.Millisecond
	briefIdle    = 250 * time.Millisecond
)

// reusePolicy decides whether a request that can't be repeated may use one task's idle connections.
type reusePolicy struct {
	mu          sync.Mutex
	periodBegan time.Time
	requests    int // in this period
	busyUntil   time.Time
	distrusted  bool
}

// allows counts a request, and reports whether it may use an idle connection.
func (p *reusePolicy) allows(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.periodBegan) > busyPeriod {
		p.periodBegan = now
		p.requests = 0
	}
	p.requests++
	if p.requests >= busyRequests {
		p.busyUntil = now.Add(2 * busyPeriod)
	}
	return now.Before(p.busyUntil) && !p.distrusted
}

// distrust ends all reuse: the task has closed a connection that was in use a moment before.
func (p *reusePolicy) distrust() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.distrusted = true
}
