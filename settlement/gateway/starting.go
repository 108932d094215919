package gateway

import (
	"context"
	"errors"
	"time"
)

// startWait is how long a request for an unknown name waits for a gateway's first list of services.
const startWait = 3 * time.Second

var errStarting = errors.New("this gateway is starting, and no settlement server has sent it the services yet")

// AwaitReady is Ready, but waits a few seconds for it, or until ctx ends. Until a table is ready,
// a name that it lacks may still be a service's.
func (t *Table) AwaitReady(ctx context.Context) bool {
	if t.Ready() {
		return true
	}
	select {
	case <-t.ready:
	case <-ctx.Done():
	case <-time.After(startWait):
	}
	return t.Ready()
}

// find returns the service of a host name, or nil if there is none. It returns errStarting if
// that isn't known yet.
func (t *Table) find(ctx context.Context, name string) (*service, error) {
	ready := t.Ready()
	if svc := t.lookup(name); svc != nil || ready {
		return svc, nil
	}
	ready = t.AwaitReady(ctx)
	if svc := t.lookup(name); svc != nil || ready {
		return svc, nil
	}
	return nil, errStarting
}
