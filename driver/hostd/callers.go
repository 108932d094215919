package hostd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	// listenWait is how long a start waits for a relay to listen at the task's private names.
	listenWait = 30 * time.Second
	// failuresTold bounds the notices of a task's failed connections: Nomad keeps ten events.
	failuresTold = 5
)

// caller is a task that uses private names. relays.mu guards it.
type caller struct {
	task    *task
	listens chan error // gets a relay's first word of it
	told    []string   // the failures that its customer has heard of
}

// publishCaller tells relays and servers of a task that uses private names, or of its end. It
// returns nil for any other task.
func (t *task) publishCaller() *caller {
	if len(t.reach) == 0 {
		return nil
	}
	lease, r := t.lease(), t.d.relays
	r.mu.Lock()
	defer r.mu.Unlock()
	switch known, wanted := r.callers[lease] != nil, lease != 0 && !t.hasExited(); {
	case known == wanted:
		return r.callers[lease]
	case wanted:
		r.callers[lease] = &caller{task: t, listens: make(chan error, 1)}
	default:
		delete(r.callers, lease)
	}
	r.number++
	r.wakePolls()
	return r.callers[lease]
}

// Callers implements session.Host.
func (d *daemon) Callers() (leases []uint64) {
	d.relays.mu.Lock()
	defer d.relays.mu.Unlock()
	for lease := range d.relays.callers {
		leases = append(leases, uint64(lease))
	}
	slices.Sort(leases)
	return leases[:min(len(leases), wire.HeartbeatLeasesMax)]
}

// awaitPrivateNames holds a task's command back until a relay listens at its private names,
// since many programs connect at once and only once.
func (t *task) awaitPrivateNames(ctx context.Context, p container.Proc) error {
	c := t.publishCaller()
	if c == nil {
		return nil
	}
	t.d.sessions.Beat()
	select {
	case err := <-c.listens:
		return err
	case <-p.Done():
		return nil // the shim says why
	case <-ctx.Done():
		return errors.Join(givenUp(ctx), ctx.Err())
	case <-time.After(listenWait):
		return fmt.Errorf("reach: this host's relay hasn't set up the private names within %v", listenWait)
	}
}

// tellCallers passes on what a relay says of callers. The caller holds mu.
func (r *relays) tellCallers(status *hostapi.RelayStatus) {
	for lease, state := range status.Callers {
		c := r.callers[wire.LeaseID(lease)]
		if c == nil {
			continue
		}
		var err error
		if state.Error != "" {
			err = fmt.Errorf("reach: %s", state.Error)
		}
		select {
		case c.listens <- err:
		default:
		}
		for name, why := range state.Failures {
			if text := fmt.Sprintf("No connection to %s: %s", name, why); len(c.told) < failuresTold && !slices.Contains(c.told, text) {
				c.told = append(c.told, text)
				c.task.notify(text)
			}
		}
	}
}
