package hostd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// begin takes the task from the request to its run. The runtime makes the
// container while a settlement server opens the lease; its command runs once the
// lease is on disk.
func (t *task) begin(ctx context.Context) {
	err := t.prepare(ctx)
	if err == nil {
		l := t.launch(ctx)
		if err = t.open(ctx); err == nil {
			close(l.paid)
			t.carryOn(ctx, l)
			return
		}
		if t.d.ctx.Err() != nil {
			return // hostd ends, and the next one finds how far this got
		}
		err = t.undo(l, err)
	}
	// There is no lease, and nothing of the task is left.
	t.d.forget(t)
	if failure, ok := errors.AsType[*hostapi.Error](err); ok && failure.Code == hostapi.ErrInternal {
		failure.StartCode = startcode.HostFailed
	}
	t.start = err
	close(t.ready)
}

// carryOn runs a task whose lease is open.
func (t *task) carryOn(ctx context.Context, l *launch) {
	t.yieldSlotUntil(l.done)
	p, err := l.wait()
	if err == nil {
		err = t.permit(ctx, p)
	} else if why := givenUp(ctx); why != nil {
		err = why
	}
	switch {
	case t.d.ctx.Err() != nil:
	case err != nil:
		t.notStarted(err)
	default:
		t.hold(ctx, p)
	}
}

// prepare leaves word of the task, and sees to what must be gone before it.
func (t *task) prepare(ctx context.Context) error {
	if err := os.MkdirAll(t.dir, 0o700); err != nil {
		return apiError(hostapi.ErrInternal, "make the task's directory: %v", err)
	}
	// Whoever finds a shim finds this.
	rec := t.record()
	if err := statefile.Put(filepath.Join(t.dir, taskFile), &rec); err != nil {
		return t.removeAfter(apiError(hostapi.ErrInternal, "%v", err))
	}
	t.setStage(requested)
	t.d.todos.cancel(t.id)
	t.d.replace(ctx, t)
	if err := t.inheritData(ctx); err != nil {
		return t.removeAfter(apiError(hostapi.ErrUnavailable, "take over the data of the former allocation: %v", err))
	}
	if err := t.waitForDevices(ctx); err != nil {
		return t.removeAfter(apiError(hostapi.ErrUnavailable, "%v", err))
	}
	if err := t.d.gpus.awaitReady(ctx, t.devices); err != nil {
		return t.removeAfter(cardRefusal(err))
	}
	return nil
}

// open opens the lease. Two writes to the spool are on its way, and no fsync of
// another file: see outlast.
func (t *task) open(ctx context.Context) error {
	req := t.record().Request
	if err := t.d.todos.expect(t.unopened()); err != nil {
		return apiError(hostapi.ErrInternal, "%v", err) // what can't be recorded isn't run
	}
	askCtx, cancel := context.WithTimeout(ctx, t.d.around.openWait)
	defer cancel()
	grant, err := t.d.sessions.OpenLease(askCtx, req.AllocID, req.Task, req.Invocation)
	if err != nil {
		return t.notOpened(err)
	}
	t.log.Info("lease opened", "lease", grant.Lease)
	for _, n := range grant.Notes {
		t.note(n)
	}
	err = t.saveBy(func(r *record) {
		r.Grant = grant
		if r.Member = req.Pool != nil && !t.d.sessions.WithoutPools(); r.Member || req.LogKeep > 0 {
			r.LogFrom = container.MarkLogs(&req)
		}
	}, statefile.Put)
	if err == nil {
		err = t.beginChain(grant, &req)
	}
	if err == nil {
		err = t.enroll(nil)
	}
	if err != nil {
		t.orphaned(grant.Lease)
		t.d.todos.met(t.id)
		return apiError(hostapi.ErrInternal, "%v", err)
	}
	t.expected = true
	t.setStage(leased)
	return nil
}

// outlast has the task's record on disk, in place of the word that its lease is
// expected. It comes after the start, which the disk would hold up.
func (t *task) outlast() {
	err := errors.Join(statefile.Sync(t.dir, taskFile), statefile.SyncDir(t.d.tasksDir()))
	if err != nil && !errors.Is(err, os.ErrNotExist) { // then it is over already
		t.log.Error("the task's record may not outlive a power failure", "error", err)
		return
	}
	t.d.todos.met(t.id)
}

// notOpened is the API's error for a lease that a server didn't open, or of which
// that isn't known.
func (t *task) notOpened(err error) error {
	defer t.d.todos.met(t.id)
	var refused *session.RefusedError
	var unavailable *session.UnavailableError
	switch {
	case errors.As(err, &refused):
		t.log.Info("lease refused", "reason", refused.Reason, "message", refused.Message)
		if refused.MaybeDone {
			t.orphaned(0)
		}
		return &hostapi.Error{Code: hostapi.ErrRefused, Message: refused.Message, StartCode: startCodeOf(refused.Reason)}
	case errors.As(err, &unavailable):
		t.log.Warn("lease not opened", "error", err)
		if unavailable.MaybeDone {
			t.orphaned(0)
		}
		return apiError(hostapi.ErrUnavailable, "%v", err)
	}
	t.orphaned(0)
	return apiError(hostapi.ErrInternal, "open lease: %v", err)
}

func startCodeOf(reason joulev1.ErrorReason) startcode.Code {
	switch reason {
	case joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT:
		return startcode.CannotPay
	case joulev1.ErrorReason_ERROR_REASON_TOO_DEAR:
		return startcode.AboveCap
	default:
		return startcode.Other
	}
}

// beginChain begins the lease's chain in the spool: a lease without one has lost
// it (see loadMeter).
func (t *task) beginChain(grant *session.Grant, req *hostapi.StartRequest) error {
	t.meterMu.Lock()
	t.meter = meter.New(held(grant, req))
	state, err := encodeState(t.meter, false)
	t.meterMu.Unlock()
	if err != nil {
		return err
	}
	return t.d.spool.Put(spool.Update{Lease: grant.Lease, State: state})
}

// permit lets a launched task's command run, unless its start was given up. The
// lease is on disk.
func (t *task) permit(ctx context.Context, p container.Proc) error {
	t.meterMu.Lock()
	t.openProbes()
	t.keepWithinCap()
	t.meterMu.Unlock()
	err := givenUp(ctx)
	if err == nil {
		err = t.awaitPrivateNames(ctx, p)
	}
	if err == nil {
		err = t.awaitSlot(ctx)
	}
	if err == nil {
		err = t.showMemo(t.d.terms.state(t.lease()).Memo)
	}
	if err == nil {
		err = t.checkGrant(t.record().Grant.Resources.GPUs)
	}
	if err == nil { // a pull can take an hour, in which nothing reads a card that has a holder
		err = t.d.gpus.awaitReady(ctx, t.devices)
	}
	if err == nil {
		err = container.WriteSlotFile(t.dir, t.firstEpoch())
	}
	if err == nil {
		err = p.Permit(true)
	}
	if err != nil {
		return errors.Join(err, t.abort(p))
	}
	return nil
}

// launch is a shim being started beside other things.
type launch struct {
	paid   chan struct{} // closed once the lease is open
	cancel func()
	done   chan struct{}
	p      container.Proc
	err    error
}

// launch starts the task's shim, which waits for a permit.
func (t *task) launch(ctx context.Context) *launch {
	ctx, cancel := context.WithCancel(ctx)
	l := &launch{paid: make(chan struct{}), cancel: cancel, done: make(chan struct{})}
	rec := t.record()
	rec.Request.Login = t.login
	t.d.wg.Go(func() {
		defer cancel()
		defer close(l.done)
		if l.err = t.addSecrets(ctx, &rec.Request, l.paid); l.err != nil {
			return
		}
		rec.Request.Kept, _ = keptMounts(&rec.Request) // validateStart has checked them
		rec.Request.HostCUDA = t.d.gpus.cudaVersion()
		rec.Request.GPUModels = t.d.gpus.models(rec.Request.Devices)
		l.p, l.err = t.d.runner.Launch(ctx, t.dir, rec.ContainerID, &rec.Request, l.paid, t.note)
		if l.err == nil {
			t.mu.Lock()
			t.proc = l.p
			t.mu.Unlock()
		}
	})
	return l
}

func (l *launch) wait() (container.Proc, error) {
	<-l.done
	return l.p, l.err
}

// undo removes what there is of a task that never came to be, because of err.
func (t *task) undo(l *launch, err error) error {
	l.cancel()
	p, launchErr := l.wait()
	if launchErr == nil {
		if abortErr := t.abort(p); abortErr != nil {
			t.log.Error("task without a lease can't be ended", "error", abortErr)
		}
	}
	t.cleanUp()
	return t.removeAfter(err)
}

// removeAfter removes the directory of a task that never came to be, because of
// err.
func (t *task) removeAfter(err error) error {
	if rmErr := t.removeDir(); rmErr != nil {
		t.log.Error("directory of a task that didn't start can't be removed", "dir", t.dir, "error", rmErr)
	}
	return err
}

// unopened is the note of a lease that may have been opened for nothing.
func (t *task) unopened() todo {
	req := t.record().Request
	return todo{
		TaskID: t.id, AllocID: req.AllocID, Task: req.Task, Invocation: req.Invocation,
		NotBeforeMs: t.d.around.now().Add(orphanWait).UnixMilli(),
	}
}

// orphaned notes a lease that was or may have been opened for nothing.
func (t *task) orphaned(lease wire.LeaseID) {
	note := t.unopened()
	note.Lease = lease
	t.d.todos.add(note)
}

// abort kills a task that must not run and waits until its shim is gone.
func (t *task) abort(p container.Proc) error {
	err := p.Kill()
	select {
	case <-p.Done():
	case <-time.After(replaceWait):
		err = errors.Join(err, errors.New("its shim is still there"))
	case <-t.d.ctx.Done():
	}
	return err
}
