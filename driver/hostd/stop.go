package hostd

import (
	"context"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
)

const (
	stopGrace = 5 * time.Second // from the image's stop signal to SIGKILL when we stop a task ourselves
	killAgain = 2 * time.Second // a task that is still there is killed again
	stopMax   = 24 * time.Hour

	handlerCheckEvery = 50 * time.Millisecond // see deliverStopSignal
)

// hasten kills what is left of a task whose first process is ending, as a reading
// has told, and isn't gone. That one would kill the others itself, but only once
// it gets a core, which they may keep from it.
func (t *task) hasten(told error) {
	p := t.process()
	if !errors.Is(told, shim.ErrEnding) || p.Signal(0) != nil {
		return
	}
	if err := p.Kill(); err != nil {
		t.log.Error("ending task can't be killed, will try again", "error", err)
	}
}

// stop signals the task's first process, kills all of the task after the
// timeout, and returns once it has exited or hostd ends. A start under way is
// given up.
func (t *task) stop(sig unix.Signal, timeout time.Duration) {
	t.noteStop()
	t.signalled.Store(true)
	t.markStopped()
	t.giveUp()
	select {
	case <-t.ready:
	case <-t.d.ctx.Done():
		return
	}
	if t.start != nil || t.hasExited() {
		return
	}
	p := t.process()
	if t.isFrozen() {
		sig = unix.SIGKILL // it stands still, and may run only where it is told to
	}
	if sig != unix.SIGKILL {
		deadline := t.deliverStopSignal(p, sig, timeout)
		timeout = time.Until(deadline)
	} else {
		timeout = 0
	}
	for {
		select {
		case <-t.exited:
			return
		case <-p.Done():
			// The shim has seen the end: finish is at work.
			select {
			case <-t.exited:
			case <-t.d.ctx.Done():
			}
			return
		case <-t.d.ctx.Done():
			return
		case <-time.After(timeout):
		}
		if err := p.Kill(); err != nil {
			t.log.Error("task can't be killed, will try again", "error", err)
		}
		timeout = killAgain
	}
}

// deliverStopSignal sends the stop signal, and returns the deadline, which counts from then.
// A task that has just started may have no handler for the signal yet, and would run and be billed until the deadline.
// Such a task gets the signal again once it has a handler.
func (t *task) deliverStopSignal(p container.Proc, sig unix.Signal, timeout time.Duration) time.Time {
	lacksHandler := func() bool {
		has, err := shim.HasHandler(t.dir, sig)
		return err == nil && !has
	}
	send := func() {
		if err := p.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
			t.log.Error("task can't be signalled", "signal", sig, "error", err)
		}
	}
	dropped := lacksHandler()
	send() // a process that waits with sigwait or signalfd needs no handler
	deadline := time.Now().Add(timeout)
	if !dropped {
		return deadline
	}
	ctx, cancel := context.WithDeadline(t.d.ctx, deadline)
	defer cancel()
	for lacksHandler() {
		select {
		case <-p.Done():
			return deadline
		case <-ctx.Done():
			return deadline
		case <-time.After(handlerCheckEvery):
		}
	}
	send()
	return deadline
}

// stopFor stops the task for a reason of ours, which is on disk first so that
// the next hostd goes on with it. A stop under way for a reason isn't repeated.
func (t *task) stopFor(reason string, grace time.Duration) {
	if t.hasExited() {
		return
	}
	already := false
	err := t.save(func(r *record) {
		if already = r.StopReason != ""; !already {
			r.StopReason = reason
		}
	})
	if already {
		return
	}
	if err != nil {
		t.log.Error("reason of the stop can't be stored", "reason", reason, "error", err)
	}
	t.log.Info("stopping task", "reason", reason)
	t.stopOnce(grace)
}

// stopSoon is stopFor without waiting for the end.
func (t *task) stopSoon(reason string) {
	if !t.ending.Load() {
		t.d.wg.Go(func() { t.stopFor(reason, stopGrace) })
	}
}

// stopOnce carries a stop of our own out, once.
func (t *task) stopOnce(grace time.Duration) {
	if t.ending.CompareAndSwap(false, true) {
		t.stop(container.StopSignal(t.dir), grace)
	}
}

// stopTask serves a stop. It goes on when the caller goes away. Whatever the job says
// of signal and time, the task ends.
func (d *daemon) stopTask(ctx context.Context, id string, req *hostapi.StopRequest) (*hostapi.TaskStatus, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	// Nomad stops only a task whose handle it has. Without the mark, a restart would get this task's result instead of a new
	// start.
	t.markCollected()
	t.nomadStops.Store(true)
	sig, err := container.ParseSignal(req.Signal)
	if err != nil {
		t.log.Warn("the job's kill_signal is none, the image's or SIGTERM takes its place", "error", err)
	}
	if req.Signal == "" || err != nil {
		sig = container.StopSignal(t.dir)
	}
	timeout := time.Duration(min(max(req.TimeoutMs, 0), stopMax.Milliseconds())) * time.Millisecond
	if m := t.member.Load(); m == nil || m.preparingStop.CompareAndSwap(false, true) { // else the first request goes on
		d.wg.Go(func() {
			left := t.prepareStop(timeout)
			if m != nil {
				m.preparingStop.Store(false)
			}
			if d.ctx.Err() == nil { // else the plugin asks the next hostd
				t.stop(sig, left)
			}
		})
	}
	return t.wait(ctx)
}

// wait returns once the task has exited.
func (t *task) wait(ctx context.Context) (*hostapi.TaskStatus, error) { return t.waitOr(ctx, nil) }

// waitOr returns once the task has exited, or runs and sooner is closed.
func (t *task) waitOr(ctx context.Context, sooner <-chan struct{}) (*hostapi.TaskStatus, error) {
	select {
	case <-t.exited:
		return t.status(), nil
	case <-t.ready:
		if t.start != nil {
			return nil, notFound(t.id)
		}
	case <-ctx.Done():
		return nil, apiError(hostapi.ErrUnavailable, "the caller gave up waiting for task %q to end", t.id)
	}
	select {
	case <-t.exited:
		return t.status(), nil
	case <-sooner:
		return t.status(), nil
	case <-ctx.Done():
		return nil, apiError(hostapi.ErrUnavailable, "the caller gave up waiting for task %q to end", t.id)
	}
}

// signalTask sends a signal to the task's first process.
func (d *daemon) signalTask(id string, req *hostapi.SignalRequest) error {
	sig, err := container.ParseSignal(req.Signal)
	if err != nil {
		return apiError(hostapi.ErrInvalid, "signal: %v", err)
	}
	t, err := d.task(id)
	if err != nil {
		return err
	}
	p := t.process()
	if t.hasExited() || p == nil {
		return apiError(hostapi.ErrInvalid, "task %q isn't running", id)
	}
	err = p.Signal(sig)
	switch {
	case errors.Is(err, os.ErrProcessDone), errors.Is(err, shim.ErrNotStarted):
		return apiError(hostapi.ErrInvalid, "task %q isn't running", id)
	case err != nil:
		return apiError(hostapi.ErrInternal, "signal task %q: %v", id, err)
	}
	return nil
}
