package hostd

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

type procWithoutCPU struct{ *fakeProc }

func (procWithoutCPU) Stats() hostapi.Stats { return hostapi.Stats{} }

func TestUseIsUnknownWithoutEachReading(t *testing.T) {
	sampled := func(age time.Duration) func(*task) {
		return func(t *task) {
			t.devices = []string{"GPU-a"}
			t.gpu.Store(&gpuTrack{})
			t.gpu.Load().idle.add("GPU-a", gpu.Sample{AtUs: uint64(time.Now().Add(-age).UnixMicro())})
		}
	}
	for name, c := range map[string]struct {
		change  func(*task)
		isKnown bool
	}{
		"all readings":       {func(*task) {}, true},
		"before the command": {func(t *task) { t.rec.Request.LocalDir += "/empty" }, false},
		"after the command":  {func(t *task) { _ = os.WriteFile(filepath.Join(t.dir, batchinit.EndedFile), nil, 0o600) }, false},
		"frozen":             {func(t *task) { t.stage.Store(uint32(standingBy)) }, false},
		"no CPU":             {func(t *task) { t.proc = procWithoutCPU{&fakeProc{}} }, false},
		"no network":         {func(t *task) { t.started.Pid = -1 }, false},
		"no sessions":        {func(t *task) { t.dir += "/missing" }, false},
		"no probe":           {func(t *task) { t.devices = []string{"GPU-a"} }, false},
		"a recent sample":    {sampled(0), true},
		"an old sample":      {sampled(time.Minute), false},
		"an unread card":     {func(t *task) { sampled(0)(t); t.devices = append(t.devices, "GPU-b") }, false},
	} {
		run := &task{dir: t.TempDir(), stopIdle: time.Minute, proc: &fakeProc{}, started: &shim.Started{}}
		run.started.Pid, run.rec.Request.LocalDir = os.Getpid(), run.dir
		testkit.NoError(t, os.WriteFile(filepath.Join(run.dir, batchinit.StartedFile), nil, 0o600))
		c.change(run)
		if got := run.sampleUse(run.proc); got.IsKnown != c.isKnown {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestACardsUseAndGapsAreCounted(t *testing.T) {
	var watch idleWatch
	for _, c := range []struct {
		second  uint32
		percent uint8
		want    uint64
	}{{1, 0, 1}, {2, 0, 1}, {3, 1, 2}, {4, 0, 2}, {60, 0, 3}} {
		watch.add("GPU-a", gpu.Sample{AtUs: uint64(c.second) * 1e6, Percent: c.percent})
		if got, _ := watch.uses([]string{"GPU-a"}, time.Unix(int64(c.second), 0)); got != c.want {
			t.Errorf("second %d: got %d, want %d", c.second, got, c.want)
		}
	}
}

func TestNetworkBytesGrowWithTraffic(t *testing.T) {
	r := newRig(t)
	pid := os.Getppid() // other tests may leave this process's main thread in a task's network
	before := testkit.Must(networkBytes(pid))
	r.start()
	r.run(request(1)) // hostd opens the lease over loopback
	if after := testkit.Must(networkBytes(pid)); after <= before {
		t.Errorf("got %d bytes, then %d", before, after)
	}
}

// restartedIdleRun returns a run that ignores its stop signal, under a hostd whose predecessor has left a state.
func restartedIdleRun(t *testing.T, state func(*record)) (*rig, *hostapi.TaskStatus, *fakeProc) {
	r := newRig(t).start()
	req := request(1)
	req.Init, req.Env = true, map[string]string{batchinit.ConfigVariable: `{"stop_idle_ns":3600000000000}`}
	st, p := r.run(req)
	p.mu.Lock()
	p.onSignal = func(unix.Signal) {}
	p.mu.Unlock()
	testkit.NoError(t, r.stop())
	left := &task{dir: filepath.Dir(st.SessionsFile)}
	left.rec = *testkit.Must(statefile.Read[record](filepath.Join(left.dir, taskFile)))
	testkit.NoError(t, left.save(state))
	return r.start(), st, p
}

func TestTheNextHostdWithdrawsAnIdleWarning(t *testing.T) {
	r, st, _ := restartedIdleRun(t, func(r *record) { r.IdleWarned = true })
	r.await("the withdrawal", func() bool {
		now, err := r.client.Task(t.Context(), st.ID)
		return err == nil && len(now.Notices) == 1 && hostapi.CodeOf(now.Notices[0]) == hostapi.EventIdleWithdrawn
	})
}

func TestAnIdleStopOutlastsHostdAndYieldsToALackOfMoney(t *testing.T) {
	for _, lacksMoney := range []bool{false, true} {
		r, st, p := restartedIdleRun(t, func(r *record) { r.IdleStop = "begun" })
		signals := func(n int) func() bool {
			return func() bool {
				p.mu.Lock()
				defer p.mu.Unlock()
				return len(p.signals) >= n
			}
		}
		r.await("the stop signal", signals(1))
		if lacksMoney {
			r.await("the second stop", func() bool {
				r.srv.Command(wire.LeaseID(st.LeaseID), joulev1.StopReason_STOP_REASON_FUNDS)
				return signals(2)()
			})
		}
		p.end(0, 0)
		r.await("the end", func() bool {
			st = testkit.Must(r.client.Task(t.Context(), st.ID))
			return st.Exit != nil
		})
		if isIdle := startcode.Of(st.Exit.Reason) == startcode.Idle; isIdle == lacksMoney {
			t.Errorf("lacks money: %v; got the reason %q", lacksMoney, st.Exit.Reason)
		}
	}
}
