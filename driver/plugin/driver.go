package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/startcode"
)

// How long a call may take before Nomad is told that hostd does not answer.
const (
	startTaskTimeout = 60 * time.Second // settlement and the runtime included
	recoverTimeout   = 30 * time.Second
	stopGrace        = 30 * time.Second // beyond the task's own kill timeout
	destroyTimeout   = 30 * time.Second
	askTimeout       = 10 * time.Second
)

var errNotConfigured = errors.New("driver joule is not configured")

// Driver is the Nomad task driver. It is safe for concurrent use.
type Driver struct {
	ctx    context.Context // the plugin's life
	log    hclog.Logger
	events nomadplugin.Events
	told   notices
	brake  startBrake

	mu      sync.RWMutex
	link    *link   // nil until SetConfig brings an agent's configuration
	coreMHz float64 // 0: the agent didn't say
}

var _ nomadplugin.Driver = (*Driver)(nil)

// New returns a driver that lives until ctx ends. It does nothing yet.
func New(ctx context.Context, log hclog.Logger) *Driver {
	return &Driver{ctx: ctx, log: log.Named(Name)}
}

// PluginInfo implements nomadplugin.Driver.
func (d *Driver) PluginInfo() *nomadpb.PluginInfoResponse { return pluginInfo() }

// ConfigSchema implements nomadplugin.Driver.
func (d *Driver) ConfigSchema() *nomadpb.Spec { return configSpec() }

// TaskConfigSchema implements nomadplugin.Driver.
func (d *Driver) TaskConfigSchema() *nomadpb.Spec { return taskConfigSpec() }

// Capabilities implements nomadplugin.Driver.
func (d *Driver) Capabilities() *nomadpb.DriverCapabilities { return capabilities() }

// SetConfig checks the whole configuration. Only a call with the agent's own
// configuration takes it into use; Nomad calls it before with none, to validate.
func (d *Driver) SetConfig(c *nomadpb.SetConfigRequest) error {
	var cfg Config
	if len(c.MsgpackConfig) > 0 {
		if err := nomadplugin.Decode(c.MsgpackConfig, &cfg); err != nil {
			return fmt.Errorf("decode plugin config: %w", err)
		}
	}
	set, err := cfg.resolve()
	if err != nil {
		return err
	}
	if c.NomadConfig.GetDriver() == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.coreMHz = nomadplugin.MHzPerCore(c.NomadConfig)
	if d.link == nil || d.link.set != set {
		d.link = newLink(d.ctx, set, d.log)
	}
	return nil
}

func (d *Driver) hostd() (*link, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.link == nil {
		return nil, errNotConfigured
	}
	return d.link, nil
}

// ask makes one idempotent call to hostd, within timeout. A task that hostd does
// not know is nomadplugin.ErrTaskNotFound.
func (d *Driver) ask(timeout time.Duration, fn func(context.Context, *hostapi.Client) error) error {
	l, err := d.hostd()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(d.ctx, timeout)
	defer cancel()
	err = l.call(ctx, func(ctx context.Context) error { return fn(ctx, l.client) })
	if isCode(err, hostapi.ErrNotFound) {
		return nomadplugin.ErrTaskNotFound
	}
	return err
}

func (d *Driver) status(id string) (*hostapi.TaskStatus, error) {
	var st *hostapi.TaskStatus
	err := d.ask(askTimeout, func(ctx context.Context, c *hostapi.Client) (err error) {
		st, err = c.Task(ctx, id)
		return err
	})
	return st, err
}

// StartTask has hostd open a lease and run the task. Faults of the job and
// refusals (funds, price, …) are final for this allocation, so that Nomad
// reschedules it; an unreachable hostd or settlement, and a busy registry, may be
// tried again.
func (d *Driver) StartTask(cfg *nomadpb.TaskConfig) (*nomadpb.TaskHandle, error) {
	l, err := d.hostd()
	if err != nil {
		return nil, err
	}
	req, err := startRequest(cfg)
	if err != nil {
		return nil, &nomadplugin.StartError{Err: err, Recoverable: false}
	}
	files, err := networkFiles(cfg, req.NetworkNone)
	if err != nil {
		return nil, err
	}
	req.Mounts = append(req.Mounts, files...)
	var st *hostapi.TaskStatus
	releaseLogs := holdLogs(req)
	told := d.tell(cfg, req)
	err = d.ask(startTaskTimeout+pullWait(req), func(ctx context.Context, c *hostapi.Client) (err error) {
		st, err = c.Start(ctx, req)
		return err
	})
	told(st)
	releaseLogs()
	switch {
	case isCode(err, hostapi.ErrUnavailable):
		d.abandon(cfg.Id)
		return nil, &nomadplugin.StartError{Err: err, Recoverable: true}
	case answered(err):
		d.abandon(cfg.Id)
		if refusal, ok := errors.AsType[*hostapi.Error](err); ok && refusal.StartCode == startcode.HostFailed {
			d.brake.failed(d.ctx)
		}
		return nil, &nomadplugin.StartError{Err: withStartCode(err), Recoverable: false}
	case err != nil:
		// hostd may have the task all the same, and run it when it comes back.
		d.abandon(cfg.Id)
		return nil, &nomadplugin.StartError{Err: err, Recoverable: true}
	case st.State == hostapi.StateExited && st.Pid == 0 && st.Exit != nil && st.Exit.Error != "":
		d.abandon(cfg.Id)
		code := cmp.Or(st.Exit.StartCode, startcode.Other)
		if st.Exit.Unsuited {
			code = startcode.Unsuited
		}
		if code.Fault().MayBeHosts() && st.Exit.Reason == "" {
			d.brake.failed(d.ctx)
		}
		return nil, &nomadplugin.StartError{Err: startcode.Wrap(exitResult(st).Err, code), Recoverable: st.Exit.MayPass && st.Exit.Reason == ""}
	}

	state, err := nomadplugin.Encode(&taskState{TaskID: cfg.Id, Socket: l.set.socket, LeaseID: st.LeaseID, ContainerID: st.ContainerID})
	if err != nil {
		d.abandon(cfg.Id)
		return nil, fmt.Errorf("encode the task's handle: %w", err)
	}
	if _, dropped := withoutNVIDIA(cfg); len(dropped) > 0 {
		d.emit(cfg, "Not passed on, since they steer what GPUs a container gets: "+strings.Join(dropped, ", "), nil)
	}
	for _, hint := range hints(cfg, req) {
		d.emit(cfg, hint, nil)
	}
	d.emit(cfg, hostapi.EventLeaseOpened.Text(fmt.Sprintf("%d opened", st.LeaseID)), map[string]string{"lease_id": strconv.FormatUint(st.LeaseID, 10)})
	if err := d.awaitReady(cfg, st); err != nil {
		d.told.forget(cfg.Id)
		d.abandon(cfg.Id)
		return nil, &nomadplugin.StartError{Err: err, Recoverable: true}
	}
	d.reportBatchWait(cfg)
	return &nomadpb.TaskHandle{Version: handleVersion, Config: cfg, State: nomadpb.TaskState_RUNNING, DriverState: state}, nil
}

// withStartCode appends the code to a refusal of hostd's, if it has one.
func withStartCode(err error) error {
	refusal, ok := errors.AsType[*hostapi.Error](err)
	if !ok || refusal.StartCode == "" {
		return err
	}
	return startcode.Wrap(err, refusal.StartCode)
}

// abandon has hostd kill and forget a task as soon as hostd answers. Nomad never
// destroys one that it was told did not start, and tries once where it gives one
// up.
func (d *Driver) abandon(id string) {
	l, err := d.hostd()
	if err != nil {
		return
	}
	go func() {
		for attempt := 1; d.ctx.Err() == nil; attempt++ {
			err := l.call(d.ctx, func(ctx context.Context) error { return l.client.Destroy(ctx, id, true) })
			if err == nil || isCode(err, hostapi.ErrNotFound) {
				return
			}
			d.log.Error("abandoned task could not be removed", "task_id", id, "attempt", attempt, "error", err)
			machine.Sleep(d.ctx, backoff(attempt, restartMax))
		}
	}()
}

// RecoverTask succeeds when hostd still knows the very task of the handle,
// running or exited, and while hostd doesn't answer. Nomad also calls it for allocations that ended long ago.
func (d *Driver) RecoverTask(h *nomadpb.TaskHandle) error {
	if h == nil || h.Config == nil {
		return errors.New("recover task: no handle")
	}
	if h.Version != handleVersion {
		return fmt.Errorf("recover task %q: unknown handle version %d", h.Config.Id, h.Version)
	}
	var state taskState
	if err := nomadplugin.Decode(h.DriverState, &state); err != nil {
		return fmt.Errorf("recover task %q: decode its handle: %w", h.Config.Id, err)
	}
	if state.TaskID != h.Config.Id {
		return fmt.Errorf("recover task %q: its handle is of task %q", h.Config.Id, state.TaskID)
	}
	var st *hostapi.TaskStatus
	err := d.ask(recoverTimeout, func(ctx context.Context, c *hostapi.Client) (err error) {
		st, err = c.Task(ctx, h.Config.Id)
		return err
	})
	switch {
	case errors.Is(err, nomadplugin.ErrTaskNotFound):
		return fmt.Errorf("recover task %q: hostd does not know it", h.Config.Id)
	case errors.As(err, new(*unreachableError)):
		// Nomad would kill the task and run it again. WaitTask learns its state once hostd is back.
		d.log.Warn("task is taken as recovered while hostd doesn't answer", "task_id", h.Config.Id, "error", err)
	case err != nil:
		return fmt.Errorf("recover task %q: %w", h.Config.Id, err)
	case st.LeaseID != state.LeaseID:
		return fmt.Errorf("recover task %q: hostd has it under lease %d, not %d", h.Config.Id, st.LeaseID, state.LeaseID)
	case st.ContainerID != state.ContainerID:
		return fmt.Errorf("recover task %q: hostd has it in container %q, not %q", h.Config.Id, st.ContainerID, state.ContainerID)
	}
	return nil
}

// WaitTask yields the task's exit once, however often hostd is restarted
// meanwhile. Any number of callers may wait.
func (d *Driver) WaitTask(ctx context.Context, id string) (<-chan *nomadplugin.ExitResult, error) {
	l, err := d.hostd()
	if err != nil {
		return nil, err
	}
	if _, err := d.status(id); errors.Is(err, nomadplugin.ErrTaskNotFound) {
		return nil, err
	}
	ch := make(chan *nomadplugin.ExitResult, 1)
	go func() {
		// When ctx ends first, nothing is sent and ch stays open: Nomad's server
		// answers a closed channel with a message that crashes its client.
		if r := d.waitTask(ctx, l, id); r != nil {
			ch <- r
			close(ch)
		}
	}()
	return ch, nil
}

func (d *Driver) waitTask(ctx context.Context, l *link, id string) *nomadplugin.ExitResult {
	told := 0
	for attempt := 1; ctx.Err() == nil; attempt++ {
		var st *hostapi.TaskStatus
		err := l.call(ctx, func(ctx context.Context) (err error) {
			st, err = l.client.WaitOrNotice(ctx, id, told)
			return err
		})
		if err == nil {
			for _, text := range st.Notices {
				d.notice(id, text)
			}
		}
		switch {
		case err == nil && st.State == hostapi.StateExited:
			return exitResult(st)
		case err == nil && len(st.Notices) > told:
			told = len(st.Notices)
			continue
		case isCode(err, hostapi.ErrNotFound):
			return &nomadplugin.ExitResult{Err: nomadplugin.ErrTaskNotFound}
		}
		// A hostd that is shutting down, or in trouble, has not said that the
		// task ended. The next one's notices begin anew.
		told = 0
		machine.Sleep(ctx, backoff(attempt, restartMax))
	}
	return nil
}

// exitResult is a task's end as Nomad words it.
func exitResult(st *hostapi.TaskStatus) *nomadplugin.ExitResult {
	x := st.Exit
	if x == nil {
		return &nomadplugin.ExitResult{Err: errors.New("hostd does not know how the task ended")}
	}
	r := &nomadplugin.ExitResult{ExitCode: x.Code, Signal: x.Signal, OOMKilled: x.OOMKilled}
	if x.Signal != 0 && x.Code == 0 {
		r.ExitCode = 128 + x.Signal // as a shell, and every other driver, has it
	}
	if x.OOMKilled { // Nomad's events show this one to people, but not the flag
		r.Err = errors.New("OOM Killed: the task used more memory than it may")
	}
	if x.Error != "" || x.Reason != "" {
		r.Err = errors.New(strings.Trim(x.Error+"; "+x.Reason, "; "))
	}
	return r
}

// StopTask sends the signal ("": SIGTERM), kills the task when timeout has
// passed, and returns once it has exited. A task that has exited already is
// stopped.
func (d *Driver) StopTask(id string, timeout time.Duration, signal string) error {
	deadline, attempts := time.Now().Add(timeout), 0
	err := d.ask(timeout+stopGrace, func(ctx context.Context, c *hostapi.Client) error {
		left := timeout
		if attempts++; attempts > 1 {
			// Repeated because hostd was restarted; the timeout is not.
			left = max(time.Until(deadline), 0)
		}
		_, err := c.Stop(ctx, id, &hostapi.StopRequest{Signal: signal, TimeoutMs: left.Milliseconds()})
		return err
	})
	if err != nil && time.Since(deadline) >= stopGrace {
		// A pool's member may be waiting for its successor. Its timeout begins after that.
		if st, _ := d.status(id); st != nil && st.Pool != nil && st.Pool.Stopping {
			return d.StopTask(id, timeout, signal)
		}
	}
	return err
}

// DestroyTask has hostd forget an exited task; a running one only with force,
// which kills it first.
func (d *Driver) DestroyTask(id string, force bool) error {
	d.told.forget(id)
	attempts := 0
	err := d.ask(destroyTimeout, func(ctx context.Context, c *hostapi.Client) error {
		attempts++
		err := c.Destroy(ctx, id, force)
		if attempts > 1 && isCode(err, hostapi.ErrNotFound) {
			return nil // an attempt whose answer was lost did it
		}
		return err
	})
	switch {
	case err == nil:
	case isCode(err, hostapi.ErrRunning):
		return fmt.Errorf("destroy task %q: still running, and force is not set", id)
	case force && !errors.Is(err, nomadplugin.ErrTaskNotFound):
		d.abandon(id) // Nomad goes on without it
	}
	return err
}

// InspectTask implements nomadplugin.Driver.
func (d *Driver) InspectTask(id string) (*nomadplugin.TaskStatus, error) {
	st, err := d.status(id)
	if err != nil {
		return nil, err
	}
	out := &nomadplugin.TaskStatus{
		ID:          id,
		Name:        taskName(id),
		State:       nomadpb.TaskState_UNKNOWN, // while it starts
		StartedAt:   st.StartedAt,
		CompletedAt: st.CompletedAt,
		Attributes: map[string]string{
			"lease_id":     strconv.FormatUint(st.LeaseID, 10),
			"container_id": st.ContainerID,
			"pid":          strconv.Itoa(st.Pid),
		},
	}
	if p := st.Pool; p != nil {
		out.Attributes["standby"] = strconv.FormatBool(st.Standby)
		out.Attributes["role"] = p.Role()
		out.Attributes["epoch"] = strconv.FormatUint(uint64(p.Epoch), 10)
		out.Attributes["ready"] = strconv.FormatBool(p.Ready)
	}
	switch st.State {
	case hostapi.StateRunning:
		out.State = nomadpb.TaskState_RUNNING
	case hostapi.StateExited:
		out.State = nomadpb.TaskState_EXITED
		out.Exit = exitResult(st)
	}
	return out, nil
}

// taskName is the task's name in a task id (alloc/task/invocation).
func taskName(id string) string {
	_, rest, _ := strings.Cut(id, "/")
	if i := strings.LastIndexByte(rest, '/'); i >= 0 {
		return rest[:i]
	}
	return rest
}

// SignalTask sends a signal, by its name as the user wrote it. It is sent once
// unless hostd went away before it answered.
func (d *Driver) SignalTask(id string, signal string) error {
	return d.ask(askTimeout, func(ctx context.Context, c *hostapi.Client) error {
		return c.Signal(ctx, id, &hostapi.SignalRequest{Signal: signal})
	})
}

// TaskEvents implements nomadplugin.Driver.
func (d *Driver) TaskEvents(ctx context.Context) (<-chan *nomadpb.DriverTaskEvent, error) {
	return d.events.Listen(ctx), nil
}

// emit sends a task event; Nomad keeps a task's last ten, so they are rare.
func (d *Driver) emit(cfg *nomadpb.TaskConfig, message string, notes map[string]string) {
	details := map[string]string{hostapi.EventCodeKey: string(hostapi.CodeOf(message))}
	maps.Copy(details, notes)
	if !d.events.Send(&nomadpb.DriverTaskEvent{
		TaskId:      cfg.Id,
		TaskName:    cfg.Name,
		AllocId:     cfg.AllocId,
		Timestamp:   timestamppb.Now(),
		Message:     message,
		Annotations: details,
	}) {
		d.log.Warn("task event not sent: Nomad's client doesn't take them", "task_id", cfg.Id, "message", message)
	}
}

// noteEvery is how often hostd is asked what a start is at.
const noteEvery = time.Second

// tell passes on, as task events, what hostd notes while it starts a task: at once
// where an image may take long. The function that it returns ends that with the start's
// outcome.
func (d *Driver) tell(cfg *nomadpb.TaskConfig, req *hostapi.StartRequest) func(*hostapi.TaskStatus) {
	seen, about := 0, map[string]string(nil)
	if req.Image != "" {
		about = map[string]string{"image": req.Image}
	}
	download := ""
	emit := func(st *hostapi.TaskStatus) {
		if st != nil && st.Download != "" && st.Download != download {
			download = st.Download
			d.emit(cfg, download, about)
		}
		for ; st != nil && seen < len(st.Notes); seen++ {
			d.emit(cfg, st.Notes[seen], about)
		}
	}
	if req.Image == "" {
		return emit
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.NewTicker(noteEvery)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-d.ctx.Done():
				return
			case <-tick.C:
			}
			if st, err := d.status(cfg.Id); err == nil {
				emit(st)
			}
		}
	}()
	return func(st *hostapi.TaskStatus) {
		close(stop)
		<-stopped
		emit(st)
	}
}
