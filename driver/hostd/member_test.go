package hostd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// newPoolRig has a server with a say in pools, which opens the next leases under an epoch.
func newPoolRig(t *testing.T, epoch uint32) *rig {
	r := newRig(t)
	r.srv.Set(func(h *sessiontest.Hooks) { h.MemberHeartbeatMs = 20 })
	r.opens(epoch)
	return r
}

func (r *rig) opens(epoch uint32) {
	r.srv.Set(func(h *sessiontest.Hooks) { h.Slot = func(*joulev1.OpenLeaseRequest) uint32 { return epoch } })
}

// pooled is a request for a member of a pool.
func pooled(n int, p hostapi.Pool) *hostapi.StartRequest {
	req := request(n)
	p.Active = 1
	req.Pool = &p
	return req
}

// memberOf is the only member in a heartbeat; nil: it has none.
func memberOf(hb *joulev1.Heartbeat) *joulev1.Member {
	for _, m := range hb.GetMembers() {
		return m
	}
	return nil
}

func (r *rig) lease(req *hostapi.StartRequest) wire.LeaseID {
	l, _ := r.srv.Lease(req.ID)
	return l.ID
}

// hears waits until the server has heard something of a member.
func (r *rig) hears(req *hostapi.StartRequest, what string, ok func(*joulev1.Member) bool) {
	r.t.Helper()
	r.await("the server to hear "+what, func() bool {
		m := r.srv.Member(r.lease(req))
		return m != nil && ok(m)
	})
}

func (r *rig) isAt(req *hostapi.StartRequest, epoch uint32, frozen bool) {
	r.t.Helper()
	r.await("the task's place", func() bool {
		st, err := r.client.Task(r.t.Context(), req.ID)
		return err == nil && st.Pool != nil && st.Pool.Epoch == epoch && st.Standby == frozen
	})
}

// told waits until a task's customer has been told something of it.
func (r *rig) told(req *hostapi.StartRequest, text string) (st *hostapi.TaskStatus) {
	r.t.Helper()
	r.await("the notice "+text, func() (ok bool) {
		var err error
		st, err = r.client.Task(r.t.Context(), req.ID)
		return err == nil && slices.Contains(st.Notices, text)
	})
	return st
}

// span is a time that a task was active for, by its own account.
type span struct {
	epoch    uint32
	from, to int64
}

// wantSpans checks that a task that ended was billed under each epoch what it was active
// for, and as standing by for the rest.
func (r *rig) wantSpans(l sessiontest.Lease, p *fakeProc, spans ...span) {
	r.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	end := p.exit.ExitMonoNs
	off := func(name string, got uint64, want int64) {
		r.t.Helper()
		if d := int64(got) - want/1_000_000; d < -1 || d > 1 {
			r.t.Errorf("%s: billed %d ms, want %d ms", name, got, want/1_000_000)
		}
	}
	stood, epochs := end-p.started.ExecMonoNs, l.Epochs()
	for _, s := range spans {
		if s.to == 0 {
			s.to = end
		}
		off("active", epochs[s.epoch].WallMs, s.to-s.from)
		stood -= s.to - s.from
	}
	off("standby", l.Last().Standby.WallMs, stood)
	if len(epochs) != len(spans) {
		r.t.Errorf("billed under epochs %v, want %d of them", epochs, len(spans))
	}
}

// A member without a slot runs until it is ready, and then stands still. All of that is
// billed as standing by.
func TestStandbyRunsUntilItIsReady(t *testing.T) {
	r := newPoolRig(t, 0).start()
	req := pooled(1, hostapi.Pool{ReadyFile: "/alloc/ready"})
	r.runner.unready = errors.New("no such file")
	st, p := r.run(req)
	if st.State != hostapi.StateRunning || st.Standby || st.Pool == nil || st.Pool.Ready || st.Pool.Role() != "standby" {
		t.Errorf("Start: got %+v, pool %+v", st, st.Pool)
	}
	r.hears(req, "of it", func(m *joulev1.Member) bool { return m.GetEpoch() == 0 && !m.GetReady() })
	r.records(req, 2)
	p.say(nil)
	r.hears(req, "that it is ready", (*joulev1.Member).GetReady)
	r.isAt(req, 0, true)
	if _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}); !isCode(err, hostapi.ErrInvalid) {
		t.Errorf("thawed by hand: got %v, want a refusal", err)
	}
	if st := r.told(req, "Standing by"); !st.Pool.Ready {
		t.Errorf("got pool %+v, want it ready", st.Pool)
	}
	if _, err := r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{TimeoutMs: 60_000}); err != nil {
		t.Fatal(err)
	}
	l := r.bill(req)
	r.wantSpans(l, p)
	if l.Last().Epoch != 0 {
		t.Errorf("final record: got epoch %d, want 0", l.Last().Epoch)
	}
}

// A standby that gets a slot claims its epoch at once, and runs once that is acknowledged
// and on disk, not before.
func TestPromotion(t *testing.T) {
	r := newPoolRig(t, 0)
	r.srv.Set(func(h *sessiontest.Hooks) { h.MemberHeartbeatMs, h.HeartbeatMs = 60_000, 60_000 })
	r.start()
	req := pooled(1, hostapi.Pool{OnPromote: "SIGUSR1"})
	_, p := r.run(req)
	r.isAt(req, 0, true)
	var claims, answered int
	answer := false
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Beat = func(hb *joulev1.Heartbeat) bool {
			if memberOf(hb).GetEpoch() == 5 {
				claims++
			}
			if answer {
				answered++
			}
			return answer
		}
	})
	p.mu.Lock()
	p.onTurn = func(frozen bool) {
		rec, err := readRecord(r.dir(req))
		if err != nil || frozen || rec.Turn == nil || rec.Turn.Epoch != 5 {
			t.Errorf("thawed with %+v, %v on disk, want epoch 5", rec, err)
		}
	}
	p.onSignal = func(unix.Signal) {}
	p.mu.Unlock()
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 5})
	count := func(n *int) (v int) { r.srv.Set(func(*sessiontest.Hooks) { v = *n }); return v }
	r.await("the epoch to be claimed in a hurry", func() bool { return count(&claims) >= 5 })
	if st, err := r.client.Task(t.Context(), req.ID); err != nil || !st.Standby {
		t.Errorf("before any acknowledgement: got %+v, %v, want it frozen", st, err)
	}
	r.srv.Set(func(*sessiontest.Hooks) { answer = true })
	r.isAt(req, 5, false)
	r.await("its signal", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return slices.Equal(p.signals, []unix.Signal{unix.SIGUSR1})
	})
	r.told(req, "Active: took slot under epoch 5")
	before := count(&answered)
	time.Sleep(100 * time.Millisecond)
	if after := count(&answered); after > before+2 {
		t.Errorf("%d heartbeats in 100 ms once it is acknowledged: the hurry goes on", after-before)
	}
	p.end(0, 0)
	r.wantSpans(r.bill(req), p, span{5, p.stops[1], 0})
}

func (r *rig) dir(req *hostapi.StartRequest) string {
	return filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID))
}

// What a member gives up it never runs under again: not before that is on disk does a
// server hear of it, and the next hostd knows it, too.
func TestGivingASlotUp(t *testing.T) {
	r := newPoolRig(t, 3)
	r.start()
	req := pooled(1, hostapi.Pool{})
	_, p := r.run(req)
	r.isAt(req, 3, false)
	r.hears(req, "that it is ready", (*joulev1.Member).GetReady) // or it would run on without its slot
	var once sync.Once
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Beat = func(hb *joulev1.Heartbeat) bool {
			if memberOf(hb).GetGivenUp() == 3 {
				once.Do(func() {
					rec, err := readRecord(r.dir(req))
					if frozen, _ := p.Frozen(); err != nil || !frozen || rec.GivenUp != 3 && (rec.Turn == nil || rec.Turn.GivenUp != 3) {
						t.Errorf("said it with %+v, %v on disk, frozen %v", rec, err, frozen)
					}
				})
			}
			return true
		}
	})
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 3, GiveUp: true})
	r.hears(req, "that it gave epoch 3 up", func(m *joulev1.Member) bool { return m.GetGivenUp() == 3 && m.GetEpoch() == 0 })
	r.isAt(req, 0, true)
	r.told(req, "Gave its slot up: it stands by")
	// A server that is behind still has it there.
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 3})
	for range 2 {
		n := len(r.records(req, 1).Accepted)
		r.records(req, n+2)
		if st, err := r.client.Task(t.Context(), req.ID); err != nil || !st.Standby {
			t.Errorf("got %+v, %v, want it frozen", st, err)
		}
		r.restart()
		r.hears(req, "the same again", func(m *joulev1.Member) bool { return m.GetGivenUp() == 3 && m.GetEpoch() == 0 })
	}
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 7})
	r.isAt(req, 7, false)
	p.end(0, 0)
	r.wantSpans(r.bill(req), p, span{3, p.started.ExecMonoNs, p.stops[0]}, span{7, p.stops[1], 0})
}

// A task that isn't ready gives its slot up, and runs on until it is. One that was ready
// before may not where it is fenced: it ends, and Nomad starts it anew.
func TestGivingASlotUpUnready(t *testing.T) {
	for _, fence := range []string{"continue", "strict"} {
		for _, was := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, was ready %t", fence, was), func(t *testing.T) {
				r := newPoolRig(t, 3)
				r.probes = 10 * time.Millisecond
				r.start()
				req := pooled(1, hostapi.Pool{ReadyHTTP: "http://127.0.0.1/", Fence: fence})
				if !was {
					r.runner.unready = errors.New("loading")
				}
				_, p := r.run(req)
				r.isAt(req, 3, false)
				if was {
					r.hears(req, "that it is ready", (*joulev1.Member).GetReady)
					p.say(errors.New("overloaded"))
					r.hears(req, "that it isn't ready", func(m *joulev1.Member) bool { return !m.GetReady() })
				}
				r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 3, GiveUp: true})
				if was && fence == "strict" {
					st, err := r.client.Wait(t.Context(), req.ID)
					if err != nil {
						t.Fatal(err)
					}
					l := r.bill(req)
					r.wantApart(t, l, p)
					// A stall lets the term lapse. Only its renewal may thaw the task.
					renewals := strings.Count(strings.Join(st.Notices, "\n"), "Its term goes on")
					if epochs := l.Epochs(); len(p.stops) != 2*renewals+1 || len(epochs) != 1 || epochs[3] != l.Last().Active {
						t.Errorf("got turns at %v with %d renewals, billed under %v; want it frozen to its end, and epoch 3", p.stops, renewals, epochs)
					}
					return
				}
				r.told(req, "Gave its slot up: it stands by")
				r.isAt(req, 0, false)
				p.say(nil)
				r.isAt(req, 0, true)
			})
		}
	}
}

// A fenced task whose term lapses while it starts is frozen. If it then loses its slot, it could never get ready.
func TestFrozenBeforeReadyIsRestarted(t *testing.T) {
	r := newPoolRig(t, 3).start()
	r.runner.unready = errors.New("loading")
	req := pooled(1, hostapi.Pool{ReadyHTTP: "http://127.0.0.1/", Fence: hostapi.FenceStrict})
	r.run(req)
	r.isAt(req, 3, false)
	r.srv.Set(func(h *sessiontest.Hooks) { h.Beat = func(*joulev1.Heartbeat) bool { return false } })
	r.isAt(req, 0, true)
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 3, GiveUp: true})
	r.srv.Set(func(h *sessiontest.Hooks) { h.Beat = nil })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := r.client.Wait(ctx, req.ID); err != nil {
		t.Fatalf("it wasn't stopped: %v", err)
	}
}

// A slot that is given to its holder again doesn't stop it: the bill alone turns.
func TestSlotUnderANewEpoch(t *testing.T) {
	r := newPoolRig(t, 3).start()
	req := pooled(1, hostapi.Pool{})
	_, p := r.run(req)
	r.records(req, 3)
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 4})
	r.isAt(req, 4, false)
	if len(p.stops) != 0 {
		t.Error("it was frozen for that")
	}
	n := len(r.records(req, 1).Accepted)
	r.records(req, n+2)
	p.end(0, 0)
	l := r.bill(req)
	epochs := l.Epochs()
	if a, b := epochs[3].WallMs, epochs[4].WallMs; a == 0 || b == 0 || len(epochs) != 2 {
		t.Errorf("billed %v, want some under each epoch", epochs)
	} else {
		r.wantSpans(sessiontest.Lease{Accepted: []wire.Record{{Epoch: 1, Active: wire.Totals{WallMs: a + b}, Standby: l.Last().Standby}}},
			p, span{1, p.started.ExecMonoNs, 0})
	}
}

// T2: a task runs on through an outage of the settlement cluster, and is billed for it. It
// stands still once it hears that another has had its slot.
func TestT2_ContinueRunsThroughAnOutage(t *testing.T) {
	r := newPoolRig(t, 3).start()
	req := pooled(1, hostapi.Pool{})
	_, p := r.run(req)
	r.records(req, 1)
	r.srv.Stop()
	time.Sleep(700 * time.Millisecond) // beyond any term
	if frozen, _ := p.Frozen(); frozen {
		t.Error("it was frozen for want of a server")
	}
	r.srv.Put(r.lease(req), sessiontest.Place{Taken: 4})
	r.srv.Start(t)
	r.hears(req, "that it stands by", func(m *joulev1.Member) bool { return m.GetGivenUp() == 3 && m.GetEpoch() == 0 })
	r.isAt(req, 0, true)
	p.end(0, 0)
	r.wantSpans(r.bill(req), p, span{3, p.started.ExecMonoNs, p.stops[0]})
}

// T1: a fenced task runs its command once a majority lets it, stands still when its term
// lapses, and goes on under the same epoch.
func TestT1_StrictRunsWithinItsTermOnly(t *testing.T) {
	r := newPoolRig(t, 3)
	hear := func(yes bool) {
		r.srv.Set(func(h *sessiontest.Hooks) { h.Beat = func(*joulev1.Heartbeat) bool { return yes } })
	}
	hear(false)
	r.start()
	req := pooled(1, hostapi.Pool{Fence: hostapi.FenceStrict})
	began := make(chan error, 1)
	go func() { _, err := r.client.Start(t.Context(), req); began <- err }()
	for range 5 {
		m := r.srv.Member(r.lease(req))
		r.hears(req, "it again", func(now *joulev1.Member) bool { return now != m && now.GetEpoch() == 3 })
	}
	if p := r.proc(req.ID); p == nil || p.permitted() {
		t.Error("its command ran before a majority had acknowledged its epoch")
	}
	hear(true)
	if err := <-began; err != nil {
		t.Fatal(err)
	}
	p := r.proc(req.ID)
	r.isAt(req, 3, false)
	hear(false)
	r.isAt(req, 0, true)
	hear(true)
	r.isAt(req, 3, false)
	p.end(0, 0)
	l := r.bill(req)
	if got := l.Epochs(); len(got) != 1 {
		t.Errorf("billed under %v, want epoch 3", got)
	}
	r.wantApart(t, l, p)
}

// Without a majority a fenced task doesn't start, and may at the next try.
func TestT1_StrictStartWithoutAMajority(t *testing.T) {
	r := newPoolRig(t, 3)
	r.slotWait = 100 * time.Millisecond
	r.srv.Set(func(h *sessiontest.Hooks) { h.Servers = 3 }) // of which it hears one
	r.start()
	st, p := r.run(pooled(1, hostapi.Pool{Fence: hostapi.FenceStrict}))
	if st.Exit == nil || !st.Exit.MayPass || !strings.Contains(st.Exit.Error, "no majority of the settlement servers") || p.permitted() {
		t.Errorf("got %+v, exit %+v", st, st.Exit)
	}
	r.await("its lease to be closed", func() bool { return len(r.srv.Closed()) == 1 })
}

// T1: hostd was held up, by the disk or as a whole, between the look at a fenced task's
// term and its thaw: by then another may have the slot.
func TestT1_StrictIsNotThawedLate(t *testing.T) {
	r := newPoolRig(t, 0).start()
	gate := r.gateHeartbeats()
	req := pooled(1, hostapi.Pool{Fence: hostapi.FenceStrict})
	_, p := r.run(req)
	r.isAt(req, 0, true)
	late := make(chan struct{})
	var once sync.Once
	p.mu.Lock()
	p.onSample = func() {
		if rec, err := readRecord(r.dir(req)); err == nil && rec.Turn != nil && rec.Turn.Epoch == 5 {
			once.Do(func() {
				gate.letSlotLeaseEnd()
				close(late)
			})
		}
	}
	p.mu.Unlock()
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 5})
	<-late
	time.Sleep(300 * time.Millisecond)
	if frozen, _ := p.Frozen(); !frozen || len(p.stops) != 1 {
		t.Errorf("it runs beyond its term: turned at %v", p.stops)
	}
	gate.acknowledge(true)
	r.isAt(req, 5, false)
}
