package hostd

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A task that Nomad stops first lets another have its slot. Only then is it signalled, and
// it runs as long as it takes to end, billed as standing by.
func TestStopMakesWayForAnother(t *testing.T) {
	r := newPoolRig(t, 3)
	r.successorWait = time.Hour // only a free slot ends the wait
	r.start()
	req := pooled(1, hostapi.Pool{})
	_, p := r.run(req)
	signalled := make(chan unix.Signal, 9)
	p.mu.Lock()
	p.onSignal = func(s unix.Signal) { signalled <- s }
	p.mu.Unlock()
	stopped := make(chan error, 1)
	go func() {
		_, err := r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{Signal: "SIGINT", TimeoutMs: 60_000})
		stopped <- err
	}()
	r.hears(req, "that it leaves", func(m *joulev1.Member) bool { return m.GetLeaving() && m.GetEpoch() == 3 })
	select {
	case s := <-signalled:
		t.Errorf("it got signal %v before its slot was free", s)
	default:
	}
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 3, GiveUp: true})
	if s := <-signalled; s != unix.SIGINT {
		t.Errorf("got signal %v, want the job's", s)
	}
	given := time.Now()
	r.hears(req, "that it gave its slot up", func(m *joulev1.Member) bool { return m.GetGivenUp() == 3 })
	r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 5}) // it has no time for another
	n := len(r.records(req, 1).Accepted)
	r.records(req, n+3)
	if frozen, _ := p.Frozen(); frozen || len(p.stops) > 0 {
		t.Error("it was frozen on its way out")
	}
	// The next hostd knows that it is on its way out, too.
	r.restart()
	r.hears(req, "so from the next hostd", (*joulev1.Member).GetLeaving)
	time.Sleep(50 * time.Millisecond)
	if frozen, _ := p.Frozen(); frozen {
		t.Error("the next hostd has frozen it")
	}
	after := time.Since(given)
	p.end(0, 0)
	if err := <-stopped; err == nil {
		t.Error("the first hostd's answer came from nowhere") // the plugin asks the next one
	}
	l := r.bill(req)
	if got := time.Duration(l.Last().Standby.WallMs) * time.Millisecond; got < after || l.Last().Epoch != 3 {
		t.Errorf("billed %v as standing by, under epoch %d: want at least %v", got, l.Last().Epoch, after)
	}
}

// Who needn't wait for another doesn't.
func TestStopWithoutAnotherInSight(t *testing.T) {
	for name, tc := range map[string]struct {
		epoch uint32
		pool  hostapi.Pool
		place sessiontest.Place
		waits bool
	}{
		"alone":                 {3, hostapi.Pool{}, sessiontest.Place{Epoch: 3, Alone: true}, false},
		"nobody says anything":  {3, hostapi.Pool{}, sessiontest.Place{Epoch: 3}, true},
		"its end frees a slot":  {3, hostapi.Pool{Fence: hostapi.FenceStrict}, sessiontest.Place{Epoch: 3}, false},
		"it stands by":          {0, hostapi.Pool{}, sessiontest.Place{}, false},
		"it gets ready at best": {0, hostapi.Pool{ReadyFile: "/x"}, sessiontest.Place{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newPoolRig(t, tc.epoch)
			if !tc.waits {
				r.successorWait = time.Hour
			}
			r.start()
			if tc.pool.ReadyFile != "" {
				r.runner.unready = unix.ENOENT
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for i := range 3 {
				req := pooled(i+1, tc.pool)
				r.run(req)
				r.srv.Put(r.lease(req), tc.place)
				began := time.Now()
				if _, err := r.client.Stop(ctx, req.ID, &hostapi.StopRequest{TimeoutMs: time.Hour.Milliseconds()}); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); tc.waits && took < successorWait {
					t.Errorf("the stop took %v, want at least %v", took, successorWait)
				}
			}
		})
	}
}
