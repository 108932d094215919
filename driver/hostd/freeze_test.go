package hostd

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/statefile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// truth is what a task did in all, by an account that isn't hostd's.
type truth struct{ whole, frozen, cpu time.Duration }

// wantApart checks that a task that ended was billed, by state, what it was in
// that state by its own account, to the millisecond, and in all what it ran.
func (r *rig) wantApart(tb interface{ Errorf(string, ...any) }, l sessiontest.Lease, p *fakeProc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	end := p.exit.ExitMonoNs
	whole, frozen := time.Duration(end-p.started.ExecMonoNs), time.Duration(p.frozenUntil(end))
	wantTruth(tb, l, truth{whole, frozen, (whole - frozen) / cpuShare}, 0)
}

// wantTruth checks a bill that is final: to the millisecond in all, and to slack
// more by state.
func wantTruth(tb interface{ Errorf(string, ...any) }, l sessiontest.Lease, want truth, slack time.Duration) {
	off := func(name string, got uint64, truth, within time.Duration) {
		if d := (time.Duration(got)*time.Millisecond - truth).Abs(); d > within {
			tb.Errorf("%s: %s: billed %d ms, truth %v", l.Key, name, got, truth)
		}
	}
	last := l.Last()
	active, standby := last.Active, last.Standby
	off("active", active.WallMs, want.whole-want.frozen, time.Millisecond+slack)
	off("standby", standby.WallMs, want.frozen, time.Millisecond+slack)
	off("both", active.WallMs+standby.WallMs, want.whole, time.Millisecond)
	off("cpu", active.CPUMs+standby.CPUMs, want.cpu, time.Millisecond)
	off("cpu of standby", standby.CPUMs, 0, time.Millisecond+slack)
	if last.Quality != 0 {
		tb.Errorf("%s: got quality %b, want none", l.Key, last.Quality)
	}
	for i := 1; i < len(l.Accepted); i++ {
		if a, b := l.Accepted[i-1], l.Accepted[i]; b.Seq <= a.Seq || b.Active.WallMs < a.Active.WallMs || b.Standby.WallMs < a.Standby.WallMs {
			tb.Errorf("%s: records %d and %d go back: %+v, %+v", l.Key, a.Seq, b.Seq, a, b)
		}
	}
	for status := range l.Statuses {
		if status != joulev1.RecordStatus_RECORD_STATUS_ACCEPTED && status != joulev1.RecordStatus_RECORD_STATUS_REPEAT {
			tb.Errorf("%s: a record was %v", l.Key, status)
		}
	}
}

func TestFreezeAndThaw(t *testing.T) {
	r := newRig(t).start()
	req := request(1)
	_, p := r.run(req)
	for range 2 { // the second time nothing happens
		st, err := r.client.Freeze(t.Context(), req.ID)
		if err != nil || !st.Standby {
			t.Fatalf("freeze: got %+v, %v", st, err)
		}
	}
	r.records(req, 4)
	if _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{Epoch: 0}); err != nil {
		t.Fatal(err)
	}
	if st, err := r.client.Task(t.Context(), req.ID); err != nil || st.Standby {
		t.Errorf("after the thaw: got %+v, %v", st, err)
	}
	if _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{Epoch: 9}); err == nil {
		t.Error("a running task was put under another epoch")
	}
	p.end(0, 0)
	r.wantApart(t, r.bill(req), p)
	if _, err := r.client.Freeze(t.Context(), req.ID); err == nil {
		t.Error("a task that has ended was frozen")
	}
}

// A task that stands by is killed at once: it may not run for its end's sake.
func TestStopOfAFrozenTask(t *testing.T) {
	r := newRig(t).start()
	req := request(1)
	_, p := r.run(req)
	if _, err := r.client.Freeze(t.Context(), req.ID); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{TimeoutMs: 60_000}); err != nil {
		t.Fatal(err)
	}
	if len(p.signals) != 0 || p.kills == 0 {
		t.Errorf("got signals %v and %d kills, want a kill alone", p.signals, p.kills)
	}
	r.wantApart(t, r.bill(req), p)
}

// A hostd that is killed in the middle of a freeze or thaw leaves word of it;
// the next one counts it if it came about, from when it did.
func TestTurnCutOff(t *testing.T) {
	for name, tc := range map[string]struct {
		first   bool // it stands by before
		carried bool // the turn came about
		ends    bool // and the task ended before the next hostd
	}{
		"freeze, not carried out": {false, false, false}, "freeze, carried out": {false, true, false}, "freeze, then the end": {false, true, true},
		"thaw, not carried out": {true, false, false}, "thaw, carried out": {true, true, false}, "thaw, then the end": {true, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).start()
			req := request(1)
			_, p := r.run(req)
			to := meter.Standby
			if tc.first {
				if _, err := r.client.Freeze(t.Context(), req.ID); err != nil {
					t.Fatal(err)
				}
				to = meter.Active
			}
			r.records(req, 2)
			if err := r.stop(); err != nil {
				t.Fatal(err)
			}
			dir := filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID))
			if err := statefile.Put(filepath.Join(dir, turnFile), &turn{To: to, Epoch: 1, MonoNs: machine.Mono()}); err != nil {
				t.Fatal(err)
			}
			if tc.carried {
				time.Sleep(5 * time.Millisecond)
				if _, err := p.turn(!tc.first); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(20 * time.Millisecond)
			if tc.ends {
				p.end(0, unix.SIGKILL)
			}
			r.start()
			if !tc.ends {
				r.await("the turn to be taken up", func() bool {
					rec, err := readRecord(dir)
					return err == nil && rec.Turn == nil
				})
				st, err := r.client.Task(t.Context(), req.ID)
				if err != nil || st.Standby != (tc.first != tc.carried) {
					t.Errorf("got %+v, %v", st, err)
				}
				p.end(0, 0)
			}
			r.wantApart(t, r.bill(req), p)
		})
	}
}

// A server has heard of a freeze, but hostd was killed before the task's record
// says so, and the spool is lost, too, at once or later: the task still stands
// by, and since when the server was told.
func TestTurnOutlivesTheSpool(t *testing.T) {
	for name, later := range map[string]bool{"lost at once": false, "lost later": true} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).start()
			req := request(1)
			_, p := r.run(req)
			time.Sleep(20 * time.Millisecond)
			if _, err := r.client.Freeze(t.Context(), req.ID); err != nil {
				t.Fatal(err)
			}
			r.await("word of the freeze", func() bool { l, _ := r.srv.Lease(req.ID); return l.Last().Standby.WallMs > 0 })
			if err := r.stop(); err != nil {
				t.Fatal(err)
			}
			p.mu.Lock()
			p.stops[0] -= 5e6 // the kernel's account begins with the order
			order := p.stops[0]
			p.mu.Unlock()
			dir := filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID))
			rec, err := readRecord(dir)
			if err != nil {
				t.Fatal(err)
			}
			next := &turn{To: meter.Standby, MonoNs: order, After: rec.Turned}
			rec.Turned = nil
			if err := errors.Join(statefile.Put(filepath.Join(dir, taskFile), rec), statefile.Put(filepath.Join(dir, turnFile), next)); err != nil {
				t.Fatal(err)
			}
			if later {
				r.start()
				if err := r.stop(); err != nil {
					t.Fatal(err)
				}
			}
			r.damageSpool(t)
			r.start()
			p.end(0, 0)
			l := r.bill(req)
			if got, want := l.Last().Active, next.After.Usage().Active; got != want {
				t.Errorf("active: billed %+v, want %+v as before", got, want)
			}
		})
	}
}

// damageSpool loses every chain; hostd is down.
func (r *rig) damageSpool(tb interface{ Fatal(...any) }) {
	if err := os.WriteFile(filepath.Join(r.cfg.DataDir, spoolFile), []byte("not a spool"), 0o600); err != nil {
		tb.Fatal(err)
	}
}

// The spool is lost twice, and between the clock is stepped back by an hour: no
// sequence is given out again.
func TestSequenceGoesOnWhateverTheClock(t *testing.T) {
	r := newRig(t).start()
	req := request(1)
	_, p := r.run(req)
	last := r.records(req, 2).Last().Seq
	for _, step := range []time.Duration{time.Hour, -2 * time.Hour, 0} {
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
		r.clock.step(step)
		r.damageSpool(t)
		r.start()
		r.await("records after the loss", func() bool {
			l, _ := r.srv.Lease(req.ID)
			return l.Last().Seq > last+2
		})
		l, _ := r.srv.Lease(req.ID)
		last = l.Last().Seq
	}
	p.end(0, 0)
	r.wantApart(t, r.bill(req), p)
}

// Whatever happens to a task and its host, in whatever order: what is billed by
// state is what it was, without a gap and without an overlap. Here hostd ends in
// order; TestRealSequences kills it.
func TestAnySequenceSumsToTheTruth(t *testing.T) {
	if testing.Short() {
		t.Skip("takes too long for -short")
	}
	rapid.Check(t, func(rt *rapid.T) {
		r := newRig(t)
		r.start()
		defer func() { _ = r.stop() }()
		req := request(1)
		_, p := r.run(req)
		epoch := uint32(1)
		frozen := false
		must := func(_ any, err error) {
			if err != nil {
				rt.Fatal(err)
			}
		}
		restart := func(lose bool) {
			must(nil, r.stop())
			if lose {
				r.damageSpool(rt)
			}
			r.start()
			// It is taken up soon after hostd answers; thawed or frozen, it stays so.
			r.await("the task taken up", func() bool {
				var e *hostapi.Error
				turn := func() error { _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}); return err }
				if frozen {
					turn = func() error { _, err := r.client.Freeze(t.Context(), req.ID); return err }
				}
				err := turn()
				if errors.As(err, &e) && e.Code == hostapi.ErrUnavailable {
					return false
				}
				must(nil, err)
				return true
			})
		}
		for _, op := range rapid.SliceOfN(rapid.SampledFrom([]string{"freeze", "thaw", "two turns", "checkpoint", "restart", "lose spool", "clock", "wait"}), 1, 12).Draw(rt, "ops") {
			switch op {
			case "freeze":
				must(r.client.Freeze(t.Context(), req.ID))
				frozen = true
			case "thaw":
				must(r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}))
				frozen = false
			case "two turns": // there and back under one epoch, as when a turn is taken back at once
				if frozen {
					must(r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}))
					must(r.client.Freeze(t.Context(), req.ID))
				} else {
					must(r.client.Freeze(t.Context(), req.ID))
					must(r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{Epoch: epoch}))
				}
			case "checkpoint":
				l, _ := r.srv.Lease(req.ID)
				r.records(req, len(l.Accepted)+1)
			case "restart":
				restart(false)
			case "lose spool":
				restart(true)
			case "clock":
				r.clock.step(time.Duration(rapid.IntRange(-3600, 3600).Draw(rt, "seconds")) * time.Second)
			case "wait":
				time.Sleep(time.Duration(rapid.IntRange(0, 7).Draw(rt, "ms")) * time.Millisecond)
			}
		}
		p.end(0, 0)
		r.wantApart(rt, r.bill(req), p)
	})
}

// The record of a task before this version has no turn: it is read all the same.
func TestRecordsWithoutTurns(t *testing.T) {
	b, err := json.Marshal(&record{Version: recordVersion})
	if err != nil || bytes.Contains(b, []byte("turn")) || bytes.Contains(b, []byte("seq_base")) {
		t.Errorf("got %s, %v, want no word of turns", b, err)
	}
}
