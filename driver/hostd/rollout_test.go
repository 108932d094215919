package hostd

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// newRolloutRig opens leases without a slot, whose tasks aren't ready and may run so for overtime.
func newRolloutRig(t *testing.T, overtime time.Duration) *rig {
	r := newPoolRig(t, 0)
	r.runner.unready = unix.ENOENT
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Rollout = &joulev1.Rollout{AwaitReady: true, MinHealthyMs: 10_000, StartMs: 300_000, OvertimeMs: uint64(overtime.Milliseconds())}
	})
	return r
}

// endsFor waits until hostd has stopped a task for a reason, without asking about that task.
func (r *rig) endsFor(reason string) {
	r.t.Helper()
	r.await("the stop: "+reason, func() bool {
		all, err := r.client.Tasks(r.t.Context())
		return err == nil && all[0].Exit != nil && strings.Contains(all[0].Exit.Reason, reason)
	})
}

// S4: overtime is billed as active under its own epoch. Neither this hostd nor the next takes it
// for a slot, and it ends when the task is frozen.
func TestOvertime(t *testing.T) {
	for _, fence := range []string{hostapi.FenceContinue, hostapi.FenceStrict} {
		r := newRolloutRig(t, time.Hour)
		r.free = 200 * time.Millisecond
		req := pooled(1, hostapi.Pool{ReadyFile: "/x", Fence: fence})
		st, p := r.start().run(req)
		if !st.Pending {
			t.Error("its start isn't held back")
		}
		r.hears(req, "that it asks for overtime", func(m *joulev1.Member) bool { return m.Overtime && m.Starting })
		r.srv.Put(r.lease(req), sessiontest.Place{Overtime: 4})
		r.told(req, "It has run for 200ms without a slot: until it is frozen it costs the host's prices")
		began := time.Now()
		r.isAt(req, 0, false)
		r.restart()
		r.isAt(req, 0, false)
		time.Sleep(100 * time.Millisecond)
		least := time.Since(began)
		p.say(nil)
		if r.told(req, "Standing by").Pending {
			t.Error("its start is still held back")
		}
		r.hears(req, "that it stands by", func(m *joulev1.Member) bool { return m.Ready && m.Epoch == 0 && !m.Overtime && !m.Starting })
		time.Sleep(300 * time.Millisecond)
		r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 5})
		r.isAt(req, 5, false)
		p.end(0, 0)
		l := r.bill(req)
		if got := l.Epochs()[4].WallMs; got < uint64(least.Milliseconds()) || l.Last().Standby.WallMs < 500 {
			t.Errorf("%s: billed %d ms of overtime, want at least %v, and %d ms as standing by, want at least 500", fence, got, least, l.Last().Standby.WallMs)
		}
	}
}

// S4: running without a slot has an end.
func TestOvertimeIsBounded(t *testing.T) {
	r := newRolloutRig(t, 200*time.Millisecond).start()
	r.run(pooled(1, hostapi.Pool{ReadyFile: "/x"}))
	r.endsFor("healthy_deadline")
}

// D1: Nomad would never stop a task whose start it hasn't heard of.
func TestStartThatNobodyWaitsFor(t *testing.T) {
	r := newRolloutRig(t, time.Hour)
	r.uncollected = 200 * time.Millisecond
	r.start().run(pooled(1, hostapi.Pool{ReadyFile: "/x"}))
	r.endsFor("Nomad's client went away")
}

// D3: only a task that has been ready is restarted for not being so.
func TestUnreadyTaskIsRestarted(t *testing.T) {
	r := newRolloutRig(t, time.Hour).start()
	r.opens(3)
	req := pooled(1, hostapi.Pool{ReadyHTTP: "http://127.0.0.1/", RestartAfter: "100ms"})
	_, p := r.run(req)
	time.Sleep(300 * time.Millisecond)
	p.say(nil)
	r.hears(req, "that it is ready", (*joulev1.Member).GetReady)
	p.say(unix.ECONNREFUSED)
	r.endsFor("pool.restart_after")
}
