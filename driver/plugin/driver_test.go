package plugin

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"google.golang.org/protobuf/proto"
)

func TestCapabilitiesOverTheWire(t *testing.T) {
	r := newRig(t)
	caps, err := r.Capabilities()
	if err != nil {
		t.Fatal(err)
	}
	if !caps.SendSignals || !caps.Exec || caps.FsIsolation != nomadpb.DriverCapabilities_IMAGE {
		t.Errorf("got %+v, want signals, exec and image isolation", caps)
	}
	if !slices.Contains(caps.NetworkIsolationModes, nomadpb.NetworkIsolationSpec_HOST) || !slices.Contains(caps.NetworkIsolationModes, nomadpb.NetworkIsolationSpec_GROUP) {
		t.Errorf("got network modes %v, want host and group", caps.NetworkIsolationModes)
	}
	info, err := r.PluginInfo()
	if err != nil || info.Name != "joule" {
		t.Errorf("got %+v, %v, want name joule", info, err)
	}
}

// awaitListener returns once the driver sends its events to this stream. The stream's call has no answer that would tell.
func (r *rig) awaitListener(t *testing.T, events <-chan *nomadpb.DriverTaskEvent) {
	t.Helper()
	send := func(message string) bool { return r.d.events.Send(&nomadpb.DriverTaskEvent{Message: message}) }
	eventually(t, "the stream of events", func() bool {
		send("probe")
		select {
		case <-events:
			return true
		default:
			return false
		}
	})
	eventually(t, "room for an event", func() bool { return send("last probe") })
	for message := ""; message != "last probe"; {
		message = within(t, time.Minute, events, "the last probe").Message
	}
}

// A task from start to oblivion, in real directories with real log FIFOs.
func TestTaskLife(t *testing.T) {
	r := newRig(t)
	cfg := task(t, TaskConfig{Command: "/bin/sh", Args: []string{"-c", `echo "$NOMAD_TASK_DIR $NOMAD_SECRETS_DIR $NOMAD_ALLOC_DIR"; pwd; read x < /dev/null; exit 7`}})
	allocDir(t, cfg)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	events, err := r.TaskEvents(ctx)
	if err != nil {
		t.Fatal(err)
	}
	r.awaitListener(t, events)

	handle, err := r.StartTask(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if handle.Config.Id != cfg.Id || handle.Version != handleVersion || handle.State != nomadpb.TaskState_RUNNING {
		t.Errorf("got handle %+v", handle)
	}
	ev := within(t, 5*time.Second, events, "task event")
	if ev.TaskId != cfg.Id || ev.AllocId != cfg.AllocId || ev.TaskName != cfg.Name || ev.Message != "Lease 13 opened" || ev.Annotations["lease_id"] != "13" {
		t.Errorf("got event %+v", ev)
	}

	// Several waiters, and one that comes too late.
	var waits []<-chan *nomadplugin.ExitResult
	for range 3 {
		ch, err := r.WaitTask(ctx, cfg.Id)
		if err != nil {
			t.Fatal(err)
		}
		waits = append(waits, ch)
	}
	for i, ch := range waits {
		if x := within(t, 5*time.Second, ch, "exit"); x.ExitCode != 7 || x.Signal != 0 || x.Err != nil {
			t.Errorf("waiter %d: got %+v, want exit code 7", i, x)
		}
	}
	late, err := r.WaitTask(ctx, cfg.Id)
	if err != nil {
		t.Fatal(err)
	}
	if x := within(t, time.Minute, late, "late wait"); x.ExitCode != 7 {
		t.Errorf("late: got %+v, want exit code 7", x)
	}
	st, err := r.InspectTask(cfg.Id)
	if err != nil || st.State != nomadpb.TaskState_EXITED || st.Exit.ExitCode != 7 || st.CompletedAt.IsZero() || st.Name != "sleep" || st.Attributes["lease_id"] != "13" {
		t.Errorf("got %+v, %v", st, err)
	}
	out := filepath.Join(nomadplugin.DirsOf(cfg).Logs, "sleep.stdout.0")
	want := "/local /secrets /alloc\n" + nomadplugin.DirsOf(cfg).Local + "\n"
	eventually(t, "log", func() bool { b, _ := os.ReadFile(out); return string(b) == want })

	if err := r.DestroyTask(cfg.Id, false); err != nil {
		t.Errorf("destroy: %v", err)
	}
	// In process, because gRPC keeps only the text of the sentinel.
	if err := r.d.DestroyTask(cfg.Id, false); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("destroy again: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	if _, err := r.d.InspectTask(cfg.Id); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("inspect: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	if _, err := r.d.WaitTask(ctx, cfg.Id); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("wait: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	if _, err := r.d.TaskStats(ctx, cfg.Id, time.Second); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("stats: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	if err := r.d.StopTask(cfg.Id, time.Second, ""); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("stop: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	if err := r.d.SignalTask(cfg.Id, "SIGINT"); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("signal: got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
}

func TestWaitHonoursItsContext(t *testing.T) {
	r := newRig(t)
	cfg, _ := r.start(t, "/bin/sleep", "60")
	ctx, cancel := context.WithCancel(t.Context())
	ch, err := r.d.WaitTask(ctx, cfg.Id)
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	// Neither a result nor a closed channel: either would be taken for the
	// task's end.
	select {
	case x, ok := <-ch:
		t.Errorf("got %+v (open: %t), want nothing", x, ok)
	case <-time.After(200 * time.Millisecond):
	}
	if st, err := r.InspectTask(cfg.Id); err != nil || st.State != nomadpb.TaskState_RUNNING {
		t.Errorf("got %+v, %v, want it running", st, err)
	}
}

func TestStopPassesSignalAndTimeoutOn(t *testing.T) {
	r := newRig(t)
	cfg := r.startTrapped(t, "'' TERM", "while :; do sleep 0.01; done")
	began := time.Now()
	if err := r.StopTask(cfg.Id, 300*time.Millisecond, "SIGTERM"); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < 300*time.Millisecond { // TestStopAddsNoWait has the upper limit
		t.Errorf("took %v, want the 300 ms that the task did not use", took)
	}
	st, err := r.InspectTask(cfg.Id)
	if err != nil || st.Exit.Signal != 9 || st.Exit.ExitCode != 137 {
		t.Errorf("got %+v, %v, want signal 9", st, err)
	}
	cfg = r.startTrapped(t, "'exit 3' INT", "while :; do sleep 0.01; done")
	if err := r.StopTask(cfg.Id, time.Minute, "SIGINT"); err != nil {
		t.Fatal(err)
	}
	if st, err = r.InspectTask(cfg.Id); err != nil || st.Exit.ExitCode != 3 {
		t.Errorf("got %+v, %v, want exit code 3", st, err)
	}
	// An exited task is stopped; no signal is hostd's default.
	if err := r.StopTask(cfg.Id, 1500*time.Millisecond, ""); err != nil {
		t.Errorf("stop again: %v", err)
	}
	calls := r.fake.callsOf("POST tasks/stop")
	for i, want := range []hostapi.StopRequest{{Signal: "SIGTERM", TimeoutMs: 300}, {Signal: "SIGINT", TimeoutMs: 60000}, {Signal: "", TimeoutMs: 1500}} {
		var got hostapi.StopRequest
		if err := json.Unmarshal([]byte(strings.TrimPrefix(calls[i], "POST tasks/stop ")), &got); err != nil || got != want {
			t.Errorf("call %d: got %+v, %v, want %+v", i, got, err, want)
		}
	}
}

func TestDestroyRefusesARunningTask(t *testing.T) {
	r := newRig(t)
	cfg, _ := r.start(t, "/bin/sleep", "60")
	if err := r.DestroyTask(cfg.Id, false); err == nil || !strings.Contains(err.Error(), "still running, and force is not set") {
		t.Errorf("got %v, want a refusal", err)
	}
	if st, err := r.InspectTask(cfg.Id); err != nil || st.State != nomadpb.TaskState_RUNNING {
		t.Errorf("got %+v, %v, want it running still", st, err)
	}
	ch, err := r.WaitTask(t.Context(), cfg.Id)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "hostd is asked", func() bool { r.fake.mu.Lock(); defer r.fake.mu.Unlock(); return r.fake.waits == 1 })
	if err := r.DestroyTask(cfg.Id, true); err != nil {
		t.Fatal(err)
	}
	if x := within(t, 5*time.Second, ch, "exit"); x.Signal != 9 {
		t.Errorf("got %+v, want signal 9", x)
	}
}

func TestSignal(t *testing.T) {
	r := newRig(t)
	cfg := r.startTrapped(t, "'exit 5' USR1", "while :; do sleep 0.01; done")
	if err := r.SignalTask(cfg.Id, "BOGUS"); err == nil || !strings.Contains(err.Error(), `signal: unknown "BOGUS"`) {
		t.Errorf("got %v, want hostd's own words", err)
	}
	if err := r.SignalTask(cfg.Id, "SIGUSR1"); err != nil {
		t.Fatal(err)
	}
	ch, _ := r.WaitTask(t.Context(), cfg.Id)
	if x := within(t, 5*time.Second, ch, "exit"); x.ExitCode != 5 {
		t.Errorf("got %+v, want exit code 5", x)
	}
}

func TestExitResult(t *testing.T) {
	for name, tt := range map[string]struct {
		exit *hostapi.Exit
		want nomadplugin.ExitResult
		err  string
	}{
		"code":    {&hostapi.Exit{Code: 3}, nomadplugin.ExitResult{ExitCode: 3}, ""},
		"signal":  {&hostapi.Exit{Signal: 15}, nomadplugin.ExitResult{ExitCode: 143, Signal: 15}, ""},
		"as told": {&hostapi.Exit{Signal: 9, Code: 137, OOMKilled: true}, nomadplugin.ExitResult{ExitCode: 137, Signal: 9, OOMKilled: true}, "OOM Killed: the task used more memory than it may"},
		"funds":   {&hostapi.Exit{Signal: 15, Reason: "stopped: the customer's funds ran out"}, nomadplugin.ExitResult{ExitCode: 143, Signal: 15}, "stopped: the customer's funds ran out"},
		"lost":    {&hostapi.Exit{Error: "the host was rebooted"}, nomadplugin.ExitResult{}, "the host was rebooted"},
		"both":    {&hostapi.Exit{Error: "a", Reason: "b"}, nomadplugin.ExitResult{}, "a; b"},
		"unknown": {nil, nomadplugin.ExitResult{}, "hostd does not know how the task ended"},
	} {
		t.Run(name, func(t *testing.T) {
			got := exitResult(&hostapi.TaskStatus{State: hostapi.StateExited, Exit: tt.exit})
			text := ""
			if got.Err != nil {
				text = got.Err.Error()
			}
			got.Err = nil
			if *got != tt.want || text != tt.err {
				t.Errorf("got %+v %q, want %+v %q", *got, text, tt.want, tt.err)
			}
		})
	}
}

func TestStartErrorsSayWhetherToTryAgain(t *testing.T) {
	r := newRig(t)
	for name, tt := range map[string]struct {
		code        hostapi.ErrorCode
		text        string
		recoverable bool
	}{
		"funds":       {hostapi.ErrRefused, `customer "acme" has 0.00 USD, 0.05 USD are needed for the first minute`, false},
		"invalid":     {hostapi.ErrInvalid, `user: unknown "nobodyelse"`, false},
		"internal":    {hostapi.ErrInternal, `runc: no space left on device`, false},
		"unavailable": {hostapi.ErrUnavailable, `no settlement server answers: http://127.0.0.1:1: connection refused`, true},
	} {
		t.Run(name, func(t *testing.T) {
			r.fake.set(func() {
				r.fake.fault = func(when, op string, w http.ResponseWriter) bool {
					return when == "before" && op == "POST tasks" && refuse(w, tt.code, tt.text)
				}
			})
			_, err := r.StartTask(task(t, TaskConfig{Command: "true"}))
			if err == nil || !strings.Contains(err.Error(), tt.text) {
				t.Fatalf("got %v, want %q", err, tt.text)
			}
			if got := agenttest.IsRecoverable(err); got != tt.recoverable {
				t.Errorf("recoverable: got %t, want %t", got, tt.recoverable)
			}
		})
	}
	r.fake.set(func() { r.fake.fault = nil })
	_, err := r.StartTask(task(t, TaskConfig{Command: "true", Budget: "-1"}))
	if err == nil || agenttest.IsRecoverable(err) || !strings.Contains(err.Error(), `budget: must not be negative (got "-1")`) {
		t.Errorf("got %v, want the fault of budget, not recoverable", err)
	}
}

// Nomad never destroys a task that it was told did not start.
func TestTaskThatCannotRunIsForgotten(t *testing.T) {
	r := newRig(t)
	cfg := task(t, TaskConfig{Command: "/nonexistent/command"})
	_, err := r.StartTask(cfg)
	if err == nil || agenttest.IsRecoverable(err) || !strings.Contains(err.Error(), "no such file or directory") {
		t.Errorf("got %v, want the reason, not recoverable", err)
	}
	again := task(t, TaskConfig{Command: "/nonexistent/command"})
	again.Env = map[string]string{"MAY_PASS": "1"}
	if _, err := r.StartTask(again); !agenttest.IsRecoverable(err) {
		t.Errorf("got %v, want it recoverable where hostd says that it may pass", err)
	}
	eventually(t, "hostd forgets the task", func() bool { return len(r.fake.callsOf("DELETE tasks")) > 0 })
	eventually(t, "task is gone", func() bool { _, err := r.d.InspectTask(cfg.Id); return err == nomadplugin.ErrTaskNotFound })
}

func TestRecover(t *testing.T) {
	r := newRig(t)
	cfg, handle := r.start(t, "/bin/sleep", "0.2")
	// What Nomad keeps goes to a plugin that knows nothing.
	fresh := testDriver(t)
	if err := fresh.SetConfig(r.host.pluginConfig(t, Config{HostdConfig: r.host.config}, true)); err != nil {
		t.Fatal(err)
	}
	if err := fresh.RecoverTask(handle); err != nil {
		t.Fatal(err)
	}
	if err := fresh.RecoverTask(handle); err != nil {
		t.Errorf("again: %v", err)
	}
	ch, err := fresh.WaitTask(t.Context(), cfg.Id)
	if err != nil {
		t.Fatal(err)
	}
	if x := within(t, 5*time.Second, ch, "exit"); !succeeded(x) {
		t.Errorf("got %+v, want success", x)
	}
	// Recovered once more, long after its end: its exit is reported at once.
	if err := fresh.RecoverTask(handle); err != nil {
		t.Errorf("exited: %v", err)
	}
	ch, _ = fresh.WaitTask(t.Context(), cfg.Id)
	if x := within(t, time.Minute, ch, "exit"); !succeeded(x) {
		t.Errorf("got %+v, want success", x)
	}

	for name, tt := range map[string]struct {
		change func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle
		want   string
	}{
		"nil":         {func(*nomadpb.TaskHandle) *nomadpb.TaskHandle { return nil }, "no handle"},
		"no config":   {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle { h.Config = nil; return h }, "no handle"},
		"old version": {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle { h.Version = 0; return h }, "unknown handle version 0"},
		"no state":    {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle { h.DriverState = nil; return h }, "decode its handle"},
		"other task":  {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle { h.Config.Id = "x/y/z"; return h }, "its handle is of task"},
		"other lease": {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle {
			h.DriverState = encoded(t, &taskState{TaskID: h.Config.Id, LeaseID: 99})
			return h
		}, "hostd has it under lease 13, not 99"},
		"other container": {func(h *nomadpb.TaskHandle) *nomadpb.TaskHandle {
			h.DriverState = encoded(t, &taskState{TaskID: h.Config.Id, LeaseID: 13, ContainerID: "x"})
			return h
		}, "in container"},
	} {
		t.Run(name, func(t *testing.T) {
			err := fresh.RecoverTask(tt.change(proto.Clone(handle).(*nomadpb.TaskHandle)))
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
	// Completed and destroyed: not ours any more.
	if err := fresh.DestroyTask(cfg.Id, false); err != nil {
		t.Fatal(err)
	}
	if err := fresh.RecoverTask(handle); err == nil || !strings.Contains(err.Error(), "hostd does not know it") {
		t.Errorf("got %v, want an error", err)
	}
}

func TestTaskEventsEndWithTheirContext(t *testing.T) {
	d := testDriver(t)
	ctx, cancel := context.WithCancel(t.Context())
	ch, err := d.TaskEvents(ctx)
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if ev := within(t, 5*time.Second, ch, "end of events"); ev != nil {
		t.Errorf("got %+v, want a closed channel", ev)
	}
}
