package nomadplugin

import (
	"context"
	"sync"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// eventBuffer is how many events are buffered for a slow listener.
const eventBuffer = 256

// Events broadcasts a driver's task events to all listeners: an agent, and briefly also its
// successor.
type Events struct {
	mu        sync.Mutex
	listeners map[chan *nomadpb.DriverTaskEvent]struct{}
}

// Listen yields the events from now on, until ctx ends.
func (e *Events) Listen(ctx context.Context) <-chan *nomadpb.DriverTaskEvent {
	ch := make(chan *nomadpb.DriverTaskEvent, eventBuffer)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.listeners == nil {
		e.listeners = map[chan *nomadpb.DriverTaskEvent]struct{}{}
	}
	e.listeners[ch] = struct{}{}
	context.AfterFunc(ctx, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.listeners, ch)
		close(ch)
	})
	return ch
}

// Send broadcasts an event without blocking. It returns false if it dropped the event for a
// listener.
func (e *Events) Send(ev *nomadpb.DriverTaskEvent) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := true
	for ch := range e.listeners {
		select {
		case ch <- ev:
		default:
			all = false
		}
	}
	return all
}
