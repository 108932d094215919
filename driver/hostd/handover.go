package hostd

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

// Before its machine shuts down or sleeps, a host hands its work over by a pause. That pause isn't stored
// and ends by itself, so the host takes work again after a reboot, a wake-up or a cancelled shutdown.

const (
	handOverPause = time.Minute
	handOverEvery = 50 * time.Millisecond
)

// handOver pauses the host, and returns when the machine can go down.
func (d *daemon) handOver(ctx context.Context) (*hostapi.PauseState, error) {
	d.log.Info("the machine shuts down or sleeps: its tasks move to other hosts")
	end := d.around.now().Add(handOverPause).Round(0) // the monotonic clock stands still during sleep
	// The pause begins before the tasks are counted. Otherwise a task could start after the count, and be cut off by the
	// shutdown.
	d.owner.handOverEnd.Store(&end)
	if len(d.list()) == 0 {
		return new(d.pauseState()), nil
	}

	step := d.around.vacateStep
	ended := awaitTrue(ctx, 3*step+2*time.Second, func() bool { return !d.hasLiveTasks() })
	if !ended {
		return nil, apiError(hostapi.ErrUnavailable, "tasks still run: `joule task list` shows them")
	}
	// A lease that stays open can end in a fine, and Nomad starts no replacement before it knows of a task's end.
	awaitTrue(ctx, step, func() bool {
		collected := len(d.list()) == 0 || d.owner.withoutNomad.Load()
		return collected && d.spool.Count() == 0
	})
	if !d.owner.withoutNomad.Load() {
		machine.Sleep(ctx, step/5) // for Nomad's client to tell its servers
	}
	return new(d.pauseState()), nil
}

func (d *daemon) hasLiveTasks() bool {
	return slices.ContainsFunc(d.list(), func(t *task) bool { return !t.hasExited() })
}

// prepareExit runs when hostd is told to end. The package's units have handed the work over by then,
// if the machine shuts down. Without them, Nomad's client has stopped first.
func (d *daemon) prepareExit() {
	if d.hasLiveTasks() && d.around.shuttingDown() {
		d.owner.withoutNomad.Store(true)
		if _, err := d.handOver(d.ctx); err != nil {
			d.log.Warn("the machine shuts down before its work was handed over", "error", err)
		}
		return
	}
	d.requestLongTerms()
}

// awaitTrue reports whether a condition has come true within the limit.
func awaitTrue(ctx context.Context, limit time.Duration, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !condition() {
		if !machine.Sleep(ctx, handOverEvery) {
			return false
		}
	}
	return true
}
