package hostd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/taskconfig"
)

const (
	openWait    = 10 * time.Second // for a settlement server to open a lease
	startWait   = 60 * time.Second // for the runtime to start a task
	replaceWait = 10 * time.Second // for an older invocation to be gone
	// orphanWait is how long a lease that may have been opened for nothing is
	// left alone: the plugin may ask for the same task again meanwhile.
	orphanWait = time.Minute
)

func apiError(code hostapi.ErrorCode, format string, args ...any) *hostapi.Error {
	return &hostapi.Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// startTask starts a task, or joins the start of it, or returns it as it is.
// ctx ends only the caller's wait.
func (d *daemon) startTask(ctx context.Context, req *hostapi.StartRequest) (*hostapi.TaskStatus, error) {
	if err := validateStart(req); err != nil {
		return nil, apiError(hostapi.ErrInvalid, "%v", err)
	}
	t, err := d.findOrAdmit(ctx, req)
	if err != nil {
		return nil, err
	}
	select {
	case <-t.ready:
	case <-ctx.Done():
		return nil, apiError(hostapi.ErrUnavailable, "the caller gave up waiting for task %q to start", req.ID)
	}
	if t.start != nil {
		return nil, t.start
	}
	return t.restoredStatus(ctx)
}

// findOrAdmit returns the request's task. It begins one only if no earlier request has.
func (d *daemon) findOrAdmit(ctx context.Context, req *hostapi.StartRequest) (*task, error) {
	if t, err := d.task(req.ID); err == nil {
		return t, nil
	}
	// A lost start is looked for before a new one is admitted. The request has a new id, so it would otherwise run the same
	// command a second time (rule N1).
	if t, err := d.reclaim(ctx, req); t != nil || err != nil {
		return t, err
	}
	if err := d.check(req); err != nil {
		return nil, err
	}
	if ctx.Err() != nil { // whoever gave it up meanwhile found nothing to destroy
		return nil, apiError(hostapi.ErrUnavailable, "the caller gave up while the request of task %q was checked", req.ID)
	}
	return d.admit(req)
}

// check refuses what can't be run before anything is written or asked. It looks
// at the customer's volumes, which may take for ever: nobody may wait for it but
// the caller.
func (d *daemon) check(req *hostapi.StartRequest) error {
	if req.Image == "" && !d.cfg.AllowHostRoot {
		return apiError(hostapi.ErrRefused, "image: must not be empty: the supplier of host %q doesn't allow tasks on the host's own root file system (allow_host_root is false in its hostd configuration)", d.cfg.Host)
	}
	if req.NetworkHost && !d.cfg.AllowHostNetwork {
		return apiError(hostapi.ErrRefused, "network: must be a bridge (mode = \"bridge\" in the group's network block): the supplier of host %q doesn't share the host's own (allow_host_network is false in its hostd configuration)", d.cfg.Host)
	}
	if err := d.checkGuarded(req); err != nil {
		return err
	}
	if err := d.checkBucket(req); err != nil {
		return err
	}
	if err := d.runner.Check(req, hostapi.ContainerID(req.ID)); err != nil {
		return apiError(hostapi.ErrInvalid, "%v", err)
	}
	return nil
}

// admit begins a task that was checked, unless another caller has.
func (d *daemon) admit(req *hostapi.StartRequest) (*task, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if t := d.tasks[req.ID]; t != nil {
		return t, nil
	}
	if p := d.pauseState(); p.Paused {
		return nil, apiError(hostapi.ErrRefused, "host %q is %s", d.cfg.Host, p.Problem())
	}
	if err := d.admitReservation(req); err != nil {
		return nil, err
	}
	if err := d.admitMemory(req); err != nil {
		return nil, err
	}
	if err := d.admitDevices(req); err != nil {
		return nil, err
	}
	t := d.newTask(record{
		Version:     recordVersion,
		Request:     *req,
		ContainerID: hostapi.ContainerID(req.ID),
		BootID:      d.boot,
	})
	t.login, t.rec.Request.Login = req.Login, nil
	ctx := t.startContext()
	d.addLocked(t)
	d.wg.Go(func() {
		defer t.giveUp()
		t.begin(ctx)
	})
	return t, nil
}

// errGivenUp is why a task didn't start that was stopped before.
var errGivenUp = errors.New("the task was stopped before its command ran")

// startContext returns the context of the task's start, which giveUp ends.
func (t *task) startContext() context.Context {
	ctx, cancel := context.WithCancelCause(t.d.ctx)
	t.giveUp = func() { cancel(errGivenUp) }
	return ctx
}

// givenUp is errGivenUp where that ended a start's context, and not hostd's end.
func givenUp(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errGivenUp) {
		return errGivenUp
	}
	return nil
}

func validateStart(req *hostapi.StartRequest) error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	for _, f := range []struct{ name, v string }{
		{"id", req.ID}, {"alloc_id", req.AllocID}, {"task", req.Task}, {"invocation", req.Invocation}, {"command", req.Command},
	} {
		switch {
		case f.v == "" && (f.name != "command" || req.Image == ""):
			bad("%s: must not be empty", f.name)
		case strings.ContainsRune(f.v, 0):
			bad("%s: must not hold a NUL byte (got %q)", f.name, f.v)
		}
	}
	for _, f := range []struct {
		name string
		v    int64
	}{{"cpu_shares", req.CPUShares}, {"memory_mib", req.MemoryMiB}, {"memory_max_mib", req.MemoryMax},
		{"image_pull_timeout_ms", req.PullMs}, {"pids_limit", req.PidsLimit}, {"cpu_milli", req.CPUMilli}, {"disk_limit_mib", req.DiskLimit}} {
		if f.name == "memory_max_mib" && f.v == hostapi.NoLimit {
			continue
		}
		if f.v < 0 || f.v > 64<<20 {
			bad("%s: must be from 0 to %d (got %d)", f.name, 64<<20, f.v)
		}
	}
	if err := confinement.CheckTaskName(req.Task); err != nil && req.Task != "" {
		bad("task: %w", err)
	}
	if err := gpu.CheckUUIDs("devices", req.Devices); err != nil {
		errs = append(errs, err)
	}
	_, err := keptMounts(req)
	errs = append(errs, err)
	errs = append(errs, req.CheckService()...)
	errs = append(errs, req.CheckReach()...)
	if p := req.Pool; p != nil {
		errs = append(errs, p.Validate(), taskconfig.CheckPromote((*taskconfig.Pool)(p)))
	}
	return errors.Join(errs...)
}

// hold waits for the task's start, then for its end. p is launched.
func (t *task) hold(ctx context.Context, p container.Proc) {
	t.mu.Lock()
	t.proc = p
	t.mu.Unlock()
	if len(t.devices) > 0 {
		// From before the start on: what a GPU used until then isn't the task's.
		t.meterMu.Lock()
		track := t.track(t.meter.SamplesSince)
		t.meterMu.Unlock()
		t.gpu.Store(track)
		trackCtx, stop := context.WithCancel(t.d.ctx)
		defer stop()
		t.d.wg.Go(func() { t.watchCards(trackCtx, track) })
	}
	startCtx, cancel := context.WithTimeoutCause(ctx, startWait, fmt.Errorf("the runtime didn't start the task within %v", startWait))
	started, err := p.Started(startCtx)
	cause := context.Cause(startCtx)
	cancel()
	if t.d.ctx.Err() != nil {
		return // the next hostd goes on
	}
	var failed *shim.StartError
	switch {
	case errors.As(err, &failed):
		t.notStarted(err)
		return
	case err != nil:
		if cause != nil {
			err = cause
		}
		if abortErr := t.abort(p); abortErr != nil {
			t.log.Error("task that didn't start can't be killed", "error", abortErr)
		}
		// It may have started after all, at the last moment.
		lookCtx, cancel := context.WithTimeout(t.d.ctx, time.Second)
		started, _ = p.Started(lookCtx)
		cancel()
		if started == nil {
			t.notStarted(err)
			return
		}
	}
	if g := t.gpu.Load(); g != nil {
		g.awaitFirst(t.d.ctx)
	}
	t.meterMu.Lock()
	err = t.startMeter(started)
	t.meterMu.Unlock()
	if err != nil {
		t.log.Error("meter can't be started", "error", err)
	}
	if stage(t.stage.Load()) == leased {
		t.setStage(running)
	}
	if t.member.Load() != nil {
		t.d.wg.Go(func() { t.reconcileLoop(p) })
		t.d.wg.Go(func() { t.watchReady(p) })
		t.d.wg.Go(t.watchReports)
	}
	t.mu.Lock()
	t.started = started
	t.mu.Unlock()
	req := t.record().Request
	t.running.Store(&container.Running{Proc: p, Request: &req, Log: t.log, Notify: t.notify, Stop: func(reason string) {
		t.d.wg.Go(func() { t.stopFor(reason, stopGrace) })
	}})
	close(t.ready)
	t.log.Info("task started", "lease", t.lease(), "pid", started.Pid)
	if req.LogKeep > 0 {
		t.d.wg.Go(t.reportOutput)
	}
	if req.LogKeep > 0 || req.Service != nil {
		t.d.wg.Go(func() { t.reportReadings(p) })
	}
	t.startTransfers(p, &req)
	if t.stopIdle > 0 {
		t.d.wg.Go(func() { t.stopWhenIdle(p) })
	}
	if t.expected {
		t.d.wg.Go(t.outlast)
	}
	if reason := t.record().StopReason; reason != "" {
		t.d.wg.Go(func() { t.stopOnce(stopGrace) })
	}
	select {
	case <-p.Done():
		t.finish(p)
	case <-t.stuck:
		t.finish(p)
		t.d.wg.Go(func() { t.cleanUpOnceGone(p) })
	case <-t.d.ctx.Done():
	}
}

// notStarted ends a task that has a lease and never ran. The task stays listed,
// exited, so that a repeated request doesn't run it on a closed lease.
func (t *task) notStarted(cause error) {
	t.log.Warn("task didn't start", "lease", t.lease(), "error", cause)
	// First the note: a crash in between notes it again.
	t.d.todos.add(todo{TaskID: t.id, Lease: t.lease()})
	_, noServer := errors.AsType[*session.UnavailableError](cause)
	exit := hostapi.Exit{Error: cause.Error(), MayPass: noServer || image.IsTransient(cause) || errors.Is(cause, errNoMajority)}
	exit.Unsuited = errors.Is(cause, container.ErrUnsuited)
	exit.StartCode = t.d.cfg.startCodeOf(cause)
	if reason := t.record().StopReason; reason != "" {
		exit.Reason = reason
	}
	end := outcome{Exit: exit, At: time.Now()}
	if err := t.save(func(r *record) { r.Outcome = &end }); err != nil {
		t.log.Error("end of the task can't be stored", "error", err)
	}
	t.setStage(failed)
	if t.expected {
		t.outlast()
	}
	t.meterMu.Lock()
	t.final = true // there is nothing to record
	t.meterMu.Unlock()
	t.end(end)
	close(t.ready)
	t.clearAway()
}

// startCodeOf says whose fault a failed start is, or returns "" if only another host can tell.
func (c *Config) startCodeOf(cause error) startcode.Code {
	if _, isUnfit := errors.AsType[unfitError](cause); isUnfit {
		return startcode.GPUWithheld
	}
	var answer interface{ RegistryStatus() int }
	if errors.As(cause, &answer) {
		lacksLogin := answer.RegistryStatus() == http.StatusUnauthorized && c.Images.AuthFile == "" // else the supplier's login may have expired
		if lacksLogin || answer.RegistryStatus() == http.StatusNotFound {
			return startcode.BadJob
		}
	}
	var platform interface{ OtherPlatform() bool }
	if errors.As(cause, &platform) && platform.OtherPlatform() {
		return startcode.Unsuited
	}
	// The runtime has only words, and begins those about the command with "exec".
	if failed, ok := errors.AsType[*shim.StartError](cause); ok && strings.HasPrefix(failed.Message, "exec") {
		return startcode.BadJob
	}
	if file, ok := errors.AsType[*fs.PathError](cause); ok && c.isDiskFault(file) {
		return startcode.HostFailed
	}
	return ""
}

// isDiskFault reports whether hostd can't write one of its own files.
func (c *Config) isDiskFault(file *fs.PathError) bool {
	isOwn := strings.HasPrefix(file.Path, c.DataDir+"/") || strings.HasPrefix(file.Path, c.Images.CacheDir+"/")
	return isOwn && slices.Contains([]error{unix.ENOSPC, unix.EROFS, unix.EIO, unix.EPERM}, file.Err)
}

// clearAway removes what there is of a task that failed to start.
func (t *task) clearAway() {
	if p := t.process(); p != nil {
		// The shim says why the task didn't start a moment before it is gone.
		select {
		case <-p.Done():
		case <-time.After(replaceWait):
		case <-t.d.ctx.Done():
		}
	}
	t.cleanUp()
	close(t.finished)
}

// end lets everyone know that the task has exited.
func (t *task) end(o outcome) {
	t.d.runner.Leave(filepath.Base(t.dir))
	if t.member.Load() != nil {
		t.d.terms.leave(t.lease())
		t.d.sessions.Beat()
	}
	t.mu.Lock()
	t.exit, t.endedAt = &o.Exit, o.At
	t.mu.Unlock()
	close(t.exited)
	t.publishService()
}

// replace kills older invocations of the same task: Nomad runs one at a time,
// so it has given those up. One that it never learned of is reclaimed instead.
func (d *daemon) replace(ctx context.Context, t *task) {
	req := t.record().Request
	for _, old := range d.list() {
		o := old.record().Request
		if old == t || o.AllocID != req.AllocID || o.Task != req.Task || old.hasExited() {
			continue
		}
		old.log.Warn("Nomad starts the task anew: this invocation is killed", "by", t.id)
		d.wg.Go(func() { old.stopFor("stopped: Nomad started the task anew", 0) })
		select {
		case <-old.exited:
		case <-old.ready:
			select {
			case <-old.exited:
			case <-time.After(replaceWait):
			case <-ctx.Done():
			}
		case <-time.After(replaceWait):
		case <-ctx.Done():
		}
	}
}
