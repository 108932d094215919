package gateway

import (
	"maps"
	"slices"
	"sync"
)

// surgeNotifier tells every Follower at once when a service's load has jumped, so that the
// leader can activate standbys before the next periodic report.
type surgeNotifier struct {
	mu          sync.Mutex
	subscribers []*surgeSubscription
}

// surgeSubscription collects the services whose load has jumped, for one Follower.
type surgeSubscription struct {
	notifier *surgeNotifier
	changed  chan struct{} // receives a value after a surge
	services map[*service]struct{}
}

func (a *surgeNotifier) subscribe() *surgeSubscription {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := &surgeSubscription{notifier: a, changed: make(chan struct{}, 1), services: map[*service]struct{}{}}
	a.subscribers = append(a.subscribers, e)
	return e
}

// notify adds a service to every subscription. It may be called under the service's lock.
func (a *surgeNotifier) notify(s *service) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range a.subscribers {
		e.services[s] = struct{}{}
		select {
		case e.changed <- struct{}{}:
		default:
		}
	}
}

// drain returns the services that have surged since the last call.
func (e *surgeSubscription) drain() []*service {
	e.notifier.mu.Lock()
	defer e.notifier.mu.Unlock()
	out := slices.Collect(maps.Keys(e.services))
	clear(e.services)
	return out
}

func (e *surgeSubscription) unsubscribe() {
	e.notifier.mu.Lock()
	defer e.notifier.mu.Unlock()
	e.notifier.subscribers = slices.DeleteFunc(e.notifier.subscribers, func(o *surgeSubscription) bool { return o == e })
}
