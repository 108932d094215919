package hostd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// cardRig is a hostd with two cards, whose server has a say in pools.
type cardRig struct {
	*rig
	stub *nvmlstub.Stub
}

func newCardRig(t *testing.T, lines ...string) *cardRig {
	t.Helper()
	t.Parallel()
	r := &cardRig{newPoolRig(t, 1), nvmlstub.BuildWithHealth(t)}
	r.says(lines...)
	r.cfg.GPU = gpuConfig(t, r.stub, "GPU-a", "GPU-b")
	r.start()
	r.listed()
	r.grant(1)
	return r
}

func (r *cardRig) says(lines ...string) {
	r.stub.Set(append([]string{"gpu GPU-a X", "gpu GPU-b X"}, lines...)...)
}

func (r *cardRig) endsWith(req *hostapi.StartRequest, code startcode.Code) *hostapi.Exit {
	r.t.Helper()
	var st *hostapi.TaskStatus
	testkit.Until(r.t, time.Minute, "the task's end", func() bool {
		st = testkit.Must(r.client.Task(r.t.Context(), req.ID))
		return st.Exit != nil
	})
	if code == "" && st.Exit.Reason != "" || code != "" && startcode.Of(st.Exit.Reason) != code {
		r.t.Errorf("got %+v, want the code %q", st.Exit, code)
	}
	return st.Exit
}

func (r *cardRig) refuses(req *hostapi.StartRequest, words string) {
	r.t.Helper()
	_, err := r.client.Start(r.t.Context(), req)
	refusal, _ := errors.AsType[*hostapi.Error](err)
	if refusal == nil || refusal.StartCode != startcode.GPUWithheld || !strings.Contains(refusal.Message, words) {
		r.t.Errorf("got %#v, want a refusal of the card with %q", err, words)
	}
	if _, opened := r.srv.Lease(req.ID); opened {
		r.t.Error("a lease was opened")
	}
}

// awaitGoodReading returns once the meter has heard of a reading of the task's card that began after the call.
func (r *cardRig) awaitGoodReading(req *hostapi.StartRequest) {
	r.t.Helper()
	sinceStartMs := uint64(machine.Mono()-r.proc(req.ID).started.ExecMonoNs) / 1_000_000
	testkit.Until(r.t, time.Minute, "a good reading", func() bool {
		lease, _ := r.srv.Lease(req.ID)
		return lease.Last().Active.GPUMs > sinceStartMs
	})
}

func TestH8_ADeadCardEndsItsTask(t *testing.T) {
	for name, c := range map[string]struct {
		lines []string
		code  startcode.Code
	}{
		"off the bus":       {[]string{"lost GPU-a"}, startcode.GPULost},
		"a fatal Xid":       {[]string{"xid GPU-a 119"}, startcode.GPUCrashed},
		"a reset is needed": {[]string{"recovery GPU-a 1"}, startcode.GPUCrashed},
	} {
		t.Run(name, func(t *testing.T) {
			r := newCardRig(t)
			req, neighbour := gpuRequest(1, "GPU-a"), gpuRequest(2, "GPU-b")
			_, p := r.run(req)
			_, other := r.run(neighbour)
			r.awaitGoodReading(req)
			r.says(c.lines...)
			diedMs := uint64(machine.Mono()-p.started.ExecMonoNs)/1_000_000 + 1
			if exit := r.endsWith(req, c.code); exit.Signal != int(unix.SIGKILL) || len(p.signals) > 0 {
				t.Errorf("got %+v after the signals %v, want only a kill", exit, p.signals)
			}
			if got := r.bill(req).Last(); got.Active.GPUMs == 0 || got.Active.GPUMs > diedMs || got.Quality&wire.QualityGPULost == 0 {
				t.Errorf("got %+v, want GPU time up to the fault after %d ms", got, diedMs)
			}
			r.awaitGoodReading(neighbour)
			if other.gone() {
				t.Error("the neighbour's task was ended too")
			}

			// The driver doesn't repeat an error for the next probe.
			r.says()
			r.restart()
			r.listed()
			r.endsWith(req, c.code)
			r.refuses(gpuRequest(3, "GPU-a"), "GPU-a")
			if info := r.gpuInfo(); info.Devices[0].Verdict != "dead" || info.Devices[1].Withheld != "" || len(info.Faulty) != 1 {
				t.Errorf("after a restart: got %+v", info)
			}
		})
	}
}

func TestH8_ACardThatNobodyCanFindIsDead(t *testing.T) {
	r := newCardRig(t)
	req := gpuRequest(1, "GPU-a")
	r.run(req)
	r.says("fail nvmlDeviceGetHandleByUUID 999", "fail nvmlDeviceGetHandleByIndex_v2 999")
	r.endsWith(req, startcode.GPULost)
}

func TestH8_ATaskOutlivesWhatIsNoDeath(t *testing.T) {
	for name, lines := range map[string][]string{
		"a program's Xids":     {"xid GPU-a 31", "xid GPU-a 109"},
		"a card to be drained": {"recovery GPU-a 4"},
		"a failed look-up":     {"fail nvmlDeviceGetHandleByUUID 999"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newCardRig(t)
			req := gpuRequest(1, "GPU-a")
			_, p := r.run(req)
			r.says(lines...)
			r.awaitGoodReading(req)
			p.end(1, 0)
			r.endsWith(req, "")
		})
	}
}

func TestH8_ABrokenProbeMovesAndCostsNothing(t *testing.T) {
	r := newCardRig(t)
	req := gpuRequest(1, "GPU-a")
	_, p := r.run(req)
	r.says("crash nvmlDeviceGetHandleByUUID")
	r.await("the probe's crash", r.logged("GPU probe ended"))
	r.says()
	r.awaitGoodReading(req)
	p.end(0, 0)
	if got := r.bill(req).Last().Active; got.GPUMs != got.WallMs {
		t.Errorf("got %+v, want the card billed throughout", got)
	}
}

func TestH8_ACrashOnADeadCardIsTheHosts(t *testing.T) {
	for name, c := range map[string]struct {
		exit  int
		lines []string
		want  startcode.Code
	}{
		"before the next poll":   {1, []string{"xid GPU-a 48"}, startcode.GPUCrashed},
		"beside a slow probe":    {1, []string{"lost GPU-a", "slow nvmlDeviceGetHandleByUUID 700"}, startcode.GPULost},
		"a success is a success": {0, []string{"lost GPU-a"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newCardRig(t)
			req := gpuRequest(1, "GPU-a")
			_, p := r.run(req)
			p.ignoreKills()
			r.says(c.lines...)
			p.end(c.exit, 0)
			r.endsWith(req, c.want)
		})
	}
}

// The probe would keep the save waiting for as long as the task has to stop.
func TestH8_AStopEndsASavesWaitForTheProbe(t *testing.T) {
	r := newCardRig(t)
	req := gpuRequest(1, "GPU-a")
	_, p := r.run(req)
	p.ignoreKills()
	r.says("hang nvmlDeviceGetHandleByUUID")
	checked := make(chan error, 1)
	go func() { checked <- r.client.CheckGPUs(t.Context(), req.ID) }()
	lease, _ := r.srv.Lease(req.ID)
	r.records(req, len(lease.Accepted)+5) // the check is waiting by now
	go func() {
		_, _ = r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{Signal: "SIGTERM", TimeoutMs: 60_000})
	}()
	select {
	case err := <-checked:
		testkit.NoError(t, err)
	case <-time.After(slowProbeWait / 2):
		t.Error("the stopped task's save still waits")
	}
	p.end(0, 0)
}

func TestH8_ResultsAreDeliveredWithoutTheCard(t *testing.T) {
	r := newCardRig(t)
	req := gpuRequest(1, "GPU-a")
	req.Init, req.LocalDir = true, t.TempDir()
	_, p := r.run(req)
	testkit.NoError(t, os.WriteFile(filepath.Join(req.LocalDir, batchinit.EndedFile), []byte("0"), 0o600))
	r.says("lost GPU-a")
	r.await("the card's death", r.logged("a GPU of the task has died"))
	lease, _ := r.srv.Lease(req.ID)
	r.records(req, len(lease.Accepted)+5)
	p.end(0, 0)
	r.endsWith(req, "")
}

// hostd's kill comes too late, and must not make the failure look like the command's own.
func TestH8_ARunThatFailsBeforeItsKillIsTheHosts(t *testing.T) {
	r := newCardRig(t)
	req := gpuRequest(1, "GPU-a")
	req.Init, req.LocalDir = true, t.TempDir()
	req.Env = map[string]string{batchinit.ConfigVariable: string(testkit.Must(json.Marshal(batchinit.Config{ClientAfter06: true})))}
	_, p := r.run(req)
	p.ignoreKills()
	testkit.NoError(t, os.WriteFile(filepath.Join(req.LocalDir, batchinit.EndedFile), []byte("1"), 0o600))
	r.says("lost GPU-a")
	r.await("the kill", func() bool {
		stored, _ := os.ReadFile(filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID), taskFile))
		return strings.Contains(string(stored), "ended_first")
	})
	p.end(1, 0)
	r.endsWith(req, startcode.GPULost)
}

func TestH8_NoOtherTaskOutlivesItsCard(t *testing.T) {
	write := func(exit string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(exit), 0o600) }
	}
	for name, c := range map[string]struct {
		isRun bool
		mark  func(path string) error
		wait  time.Duration
	}{
		"a failed command":     {true, write("1"), time.Hour},
		"no run":               {false, write("0"), time.Hour},
		"a pipe":               {true, func(path string) error { return unix.Mkfifo(path, 0o600) }, time.Hour},
		"a link":               {true, func(path string) error { return errors.Join(write("0")(path+"2"), os.Symlink(path+"2", path)) }, time.Hour},
		"a delivery that lags": {true, write("0"), time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			r := newCardRig(t)
			r.deliveryWait = c.wait
			r.restart()
			r.listed()
			req := gpuRequest(1, "GPU-a")
			req.Init, req.LocalDir = c.isRun, t.TempDir()
			r.run(req)
			testkit.NoError(t, c.mark(filepath.Join(req.LocalDir, batchinit.EndedFile)))
			r.says("lost GPU-a")
			r.endsWith(req, startcode.GPULost)
		})
	}
}

func TestH8_ADeadSliceIsReportedAfterARestart(t *testing.T) {
	t.Parallel()
	r := &cardRig{newPoolRig(t, 1), nvmlstub.BuildWithHealth(t)}
	divided := []string{"mig GPU-a 1", "slice GPU-a MIG-x 1 1"}
	r.says(divided...)
	r.cfg.GPU = gpuConfig(t, r.stub, "MIG-x", "GPU-b")
	r.start()
	r.listed()
	r.grant(1)
	req := gpuRequest(1, "MIG-x")
	r.run(req)
	r.says(append(divided, "xid GPU-a 48")...)
	r.endsWith(req, startcode.GPUCrashed)
	r.says(divided...)
	r.restart()
	r.listed()
	if faulty := r.gpuInfo().Faulty; len(faulty) != 1 || !strings.Contains(faulty[0], "Xid 48") {
		t.Errorf("got %q", faulty)
	}
}

func TestH8_ATaskThatHangsInTheDriverGivesUpItsSlotAndEnds(t *testing.T) {
	testkit.Slow(t)
	r := newCardRig(t)
	req := pooled(1, hostapi.Pool{ReadyFile: "/alloc/ready"})
	req.Devices = []string{"GPU-a"}
	_, p := r.run(req)
	r.hears(req, "that it serves", func(m *joulev1.Member) bool { return m.GetReady() && m.GetEpoch() == 1 })
	p.ignoreKills()
	r.says("xid GPU-a 119")
	r.hears(req, "that it has ended", (*joulev1.Member).GetEnded)
	r.endsWith(req, startcode.GPUCrashed)
	r.bill(req)

	cleanups := func() int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.cleanups
	}
	r.await("a first try to clean up", func() bool { return cleanups() > 0 })
	before := cleanups()
	p.end(0, unix.SIGKILL)
	r.await("another try once its processes are gone", func() bool { return cleanups() > before })
}

func TestH8_AFencedTaskKeepsItsSlotUntilItHasEnded(t *testing.T) {
	testkit.Slow(t)
	r := newCardRig(t)
	req := pooled(1, hostapi.Pool{ReadyFile: "/alloc/ready", Fence: "strict"})
	req.Devices = []string{"GPU-a"}
	_, p := r.run(req)
	p.ignoreKills()
	r.says("lost GPU-a")
	testkit.Until(t, time.Minute, "the task's end", func() bool {
		isGivenUp := r.srv.Member(r.lease(req)).GetEnded()
		hasEnded := testkit.Must(r.client.Task(t.Context(), req.ID)).Exit != nil
		if isGivenUp && !hasEnded {
			t.Fatal("the slot was given up while the task may still write")
		}
		return hasEnded
	})
}

func TestH8_ACardInItsOwnersUseIsNotSold(t *testing.T) {
	testkit.Slow(t)
	r := newCardRig(t, "mem GPU-a 24576 23000", "mem GPU-b 24576 500")
	r.refuses(gpuRequest(1, "GPU-a"), "owner's use")
	req := gpuRequest(2, "GPU-b")
	r.run(req)

	// The task's own memory isn't the owner's.
	r.says("mem GPU-a 24576 23000", "mem GPU-b 24576 20000", fmt.Sprintf("process GPU-b %d 3000", os.Getpid()))
	r.await("a notice of the owner's program", func() bool {
		notices := testkit.Must(r.client.Task(t.Context(), req.ID)).Notices
		return slices.ContainsFunc(notices, func(text string) bool { return strings.Contains(text, "owner has begun") })
	})
	if info := r.gpuInfo(); info.Devices[0].Verdict != "occupied" || info.Devices[1].Withheld != "" || len(info.Problems) > 0 {
		t.Errorf("got %+v, want only the first card withheld, and no fault", info)
	}
}

func TestH8_ACardIsCheckedAgainAfterThePull(t *testing.T) {
	for name, line := range map[string]string{"it is lost": "lost GPU-a", "it has a fatal error": "xid GPU-a 79", "its owner takes it": "mem GPU-a 24576 23000"} {
		t.Run(name, func(t *testing.T) {
			if strings.HasPrefix(line, "mem") {
				testkit.Slow(t)
			}
			r := newCardRig(t)
			r.runner.mu.Lock()
			r.runner.duringPull = func() { r.says(line) }
			r.runner.mu.Unlock()
			status := testkit.Must(r.client.Start(t.Context(), gpuRequest(1, "GPU-a")))
			if status.Exit == nil || status.Exit.StartCode != startcode.GPUWithheld || status.Pid != 0 {
				t.Errorf("got %+v with the end %+v, want a refusal of the card", status, status.Exit)
			}
		})
	}
}

func TestH8_IdleCardsAreWatched(t *testing.T) {
	testkit.Slow(t)
	r := newCardRig(t, "mem GPU-a 24576 0", "mem GPU-b 24576 0")
	_, p := r.run(gpuRequest(1, "GPU-b"))
	r.says("mem GPU-a 24576 23000", "mem GPU-b 24576 23000")
	testkit.Until(t, time.Minute, "the verdict", func() bool { return r.gpuInfo().Devices[0].Withheld != "" })
	if held := r.gpuInfo().Devices[1]; held.Withheld != "" || p.gone() {
		t.Errorf("a task's memory was taken for the owner's: %+v", held)
	}
}

func TestSamplesMayCountFromTheBoot(t *testing.T) {
	var lines []string
	sample := func() { lines = append(lines, fmt.Sprintf("sample GPU-a %d 100", machine.Boot()/1000)) }
	sample()
	r := newCardRig(t, lines...)
	req := gpuRequest(1, "GPU-a")
	r.run(req)
	testkit.Until(t, time.Minute, "busy time", func() bool {
		time.Sleep(100 * time.Millisecond)
		sample()
		r.says(lines...)
		lease, _ := r.srv.Lease(req.ID)
		return lease.Last().GPUBusyMs > 500
	})
}
