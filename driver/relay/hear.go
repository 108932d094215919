package relay

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

const (
	pollBackoffMin = 10 * time.Millisecond // while hostd is down
	pollBackoffMax = 200 * time.Millisecond
)

// pollLoop polls hostd and applies its updates until ctx ends. It calls end if the relay is
// orphaned.
func (r *relay) pollLoop(ctx context.Context, end context.CancelCauseFunc) {
	applied, leaving := uint64(0), false
	since, pause, warned := time.Now(), pollBackoffMin, false
	for poll := uint64(1); ctx.Err() == nil; poll++ {
		update, err := r.poll(ctx, &hostapi.RelayStatus{Pid: os.Getpid(), Began: r.began, Version: r.cfg.Version, Poll: poll, Applied: applied, Leaving: leaving,
			Streams: r.uplink.streams(), Busy: r.tasks.busy(), Gateways: r.uplink.states(), Callers: r.callers.states()})
		switch {
		case errors.Is(err, context.Canceled): // the status has changed: poll again
		case err != nil:
			if down := time.Since(since); down > time.Second && !warned {
				warned = true
				r.log.Warn("hostd doesn't answer: the relay goes on with what it last heard", "error", err)
			}
			if r.orphaned(time.Since(since)) {
				end(errOrphaned)
			}
			machine.Sleep(ctx, pause)
			pause = min(2*pause, pollBackoffMax)
		default:
			since, pause, warned = time.Now(), pollBackoffMin, false
			if update.Leave {
				r.callers.stopListening()
			}
			if update.Number != applied {
				r.tasks.replace(update.Tasks)
				r.uplink.update(update.Servers)
				r.callers.replace(update.Callers)
				applied = update.Number
			}
			if update.Leave && !leaving {
				leaving = true
				close(r.leave)
			}
		}
	}
}

// poll sends the relay's status and waits for an update. It returns context.Canceled if the
// status changes meanwhile.
func (r *relay) poll(ctx context.Context, status *hostapi.RelayStatus) (*hostapi.RelayUpdate, error) {
	ctx, cancel := context.WithCancel(ctx)
	// The watcher must end before the next status is built, or it could consume the signal of a
	// change which that status lacks.
	watched := make(chan struct{})
	defer func() { cancel(); <-watched }()
	go func() {
		defer close(watched)
		select {
		case <-r.statusChanged:
			cancel()
		case <-r.tasks.drained:
			cancel()
		case <-ctx.Done():
		}
	}()
	return r.hostd.Relay(ctx, status)
}
