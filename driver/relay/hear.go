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
	heard, leaving := uint64(0), false
	since, pause, told := time.Now(), pollBackoffMin, false
	for ctx.Err() == nil {
		news, err := r.poll(ctx, &hostapi.RelayStatus{Pid: os.Getpid(), Began: r.began, Version: r.cfg.Version, Applied: heard, Leaving: leaving,
			Streams: r.uplink.streams(), Busy: r.tasks.busy(), Gateways: r.uplink.states()})
		switch {
		case errors.Is(err, context.Canceled): // the status has changed: poll again
		case err != nil:
			if away := time.Since(since); away > time.Second && !told {
				told = true
				r.log.Warn("hostd doesn't answer: the relay goes on with what it last heard", "error", err)
			}
			if r.orphaned(time.Since(since)) {
				end(errOrphaned)
			}
			machine.Sleep(ctx, pause)
			pause = min(2*pause, pollBackoffMax)
		default:
			since, pause, told = time.Now(), pollBackoffMin, false
			if news.Number != heard {
				r.tasks.replace(news.Tasks)
				r.uplink.update(news.Servers)
				heard = news.Number
			}
			if news.Leave && !leaving {
				leaving = true
				close(r.leave)
			}
		}
	}
}

// poll sends the relay's status and waits for an update. It returns context.Canceled if the
// status changes meanwhile.
func (r *relay) poll(ctx context.Context, word *hostapi.RelayStatus) (*hostapi.RelayUpdate, error) {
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
	return r.hostd.Relay(ctx, word)
}
