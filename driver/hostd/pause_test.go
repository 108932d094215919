package hostd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
)

func (r *rig) inhibitSleep(ctx context.Context) error {
	r.inhibitors.Add(1)
	defer r.inhibitors.Add(-1)
	<-ctx.Done()
	return nil
}

// No server drains the host here, and the task ignores its signal.
func TestPauseNeedsNobodyElse(t *testing.T) {
	for name, req := range map[string]*hostapi.StartRequest{"plain": request(1), "holder": pooled(1, hostapi.Pool{})} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			if req.Pool != nil {
				r = newPoolRig(t, 3)
			}
			_, p := r.start().run(req)
			signals := make(chan unix.Signal, 9)
			p.mu.Lock()
			p.onSignal = func(s unix.Signal) { signals <- s }
			p.mu.Unlock()
			r.await("a sleep inhibitor", func() bool { return r.inhibitors.Load() == 1 })
			if _, err := r.client.SetPause(t.Context(), &hostapi.PauseRequest{Paused: true}); err != nil {
				t.Fatal(err)
			}
			r.await("the inhibitor's end", func() bool { return r.inhibitors.Load() == 0 })
			r.await("the task's exit", func() bool { st, err := r.client.Task(t.Context(), req.ID); return err == nil && st.Exit != nil })
			r.await("its signal", func() bool { return len(signals) > 0 })
			st, err := r.client.Task(t.Context(), req.ID)
			if err != nil || st.Exit == nil || !strings.Contains(st.Exit.Reason, "owner") || !strings.Contains(strings.Join(st.Notices, ""), "owner") || len(signals) != 1 {
				t.Errorf("got %+v, %v after %d signals", st, err, len(signals))
			}
		})
	}
}

func TestPauseLastsThroughRestarts(t *testing.T) {
	r := newRig(t).start()
	set := func(paused bool, until string) error {
		_, err := r.client.SetPause(t.Context(), &hostapi.PauseRequest{Paused: paused, Until: until})
		return err
	}
	want := func(paused bool, setErr error) {
		t.Helper()
		r.restart()
		info, err := r.client.Host(t.Context())
		if errors.Join(setErr, err) != nil || info.Pause.Paused != paused || slices.Contains(info.Problems, info.Pause.Problem()) != paused {
			t.Fatalf("got %+v, %v, %v; want paused: %t", info, setErr, err, paused)
		}
	}
	if err := set(true, "25:00"); !isCode(err, hostapi.ErrInvalid) {
		t.Errorf("25:00: got %v", err)
	}
	want(false, nil)
	want(true, set(true, ""))
	if _, err := r.client.Start(t.Context(), request(1)); !isCode(err, hostapi.ErrRefused) {
		t.Errorf("a start: got %v", err)
	}
	want(false, set(false, ""))
	want(true, set(true, time.Now().Add(3*time.Hour).Format("15:04")))
	r.clock.step(4 * time.Hour)
	want(false, nil)
}

func TestPauseDrainIsAlwaysEnded(t *testing.T) {
	dir, now, open := t.TempDir(), time.Now(), map[string]bool{}
	var lost error // the servers act, but their answer is lost
	call := func(id string, end bool) error {
		if open[id] = true; end {
			delete(open, id)
		}
		return lost
	}
	p := newPauseDrain(dir, call)
	step := func(paused bool, after time.Duration, drains int) {
		t.Helper()
		now = now.Add(after)
		if err := p.reconcile(paused, now); !errors.Is(err, lost) || len(open) != drains {
			t.Fatalf("got %v and the drains %v, want %d", err, open, drains)
		}
	}
	step(true, 0, 1)
	step(true, time.Second, 1)
	step(true, pauseDrainFor, 0)
	step(true, time.Hour, 0)
	step(false, 0, 0)
	lost = errors.New("no answer")
	step(true, 0, 1)
	step(true, 0, 1)
	p, lost = newPauseDrain(dir, call), nil
	step(false, 0, 0)
}
