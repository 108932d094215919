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
	hearPauseMin = 10 * time.Millisecond // while hostd is away
	hearPauseMax = 200 * time.Millisecond
)

// hear asks hostd for news until ctx ends, or the relay is of no use any more.
func (r *relay) hear(ctx context.Context, end context.CancelCauseFunc) {
	heard, leaving := uint64(0), false
	since, pause, told := time.Now(), hearPauseMin, false
	for ctx.Err() == nil {
		news, err := r.ask(ctx, &hostapi.RelayWord{Pid: os.Getpid(), Began: r.began, Version: r.cfg.Version, Heard: heard, Leaving: leaving,
			Streams: r.uplink.streams(), Busy: r.tasks.busy(), Gateways: r.uplink.states()})
		switch {
		case errors.Is(err, context.Canceled): // there is more to say
		case err != nil:
			if away := time.Since(since); away > time.Second && !told {
				told = true
				r.log.Warn("hostd doesn't answer: the relay goes on with what it last heard", "error", err)
			}
			if r.useless(time.Since(since)) {
				end(errUseless)
			}
			machine.Sleep(ctx, pause)
			pause = min(2*pause, hearPauseMax)
		default:
			since, pause, told = time.Now(), hearPauseMin, false
			if news.Number != heard {
				r.tasks.replace(news.Tasks)
				r.uplink.follow(news.Servers)
				heard = news.Number
			}
			if news.Leave && !leaving {
				leaving = true
				close(r.leave)
			}
		}
	}
}

// ask is broken off where the relay has something new to tell.
func (r *relay) ask(ctx context.Context, word *hostapi.RelayWord) (*hostapi.RelayNews, error) {
	ctx, cancel := context.WithCancel(ctx)
	// The watcher ends before the next word is made: else it could swallow news that the word lacks.
	watched := make(chan struct{})
	defer func() { cancel(); <-watched }()
	go func() {
		defer close(watched)
		select {
		case <-r.said:
			cancel()
		case <-r.tasks.drained:
			cancel()
		case <-ctx.Done():
		}
	}()
	return r.hostd.Relay(ctx, word)
}
