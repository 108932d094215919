package hostd

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestS7_RunningStandbys(t *testing.T) {
	for _, fence := range []string{hostapi.FenceContinue, hostapi.FenceStrict} {
		t.Run(fence, func(t *testing.T) {
			r := newPoolRig(t, 0).start()
			req := pooled(1, hostapi.Pool{Standby: hostapi.StandbyRunning, Fence: fence, OnPromote: "SIGUSR1"})
			_, p := r.run(req)
			r.hears(req, "that it is ready", (*joulev1.Member).GetReady)
			r.isAt(req, 0, false)

			r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 2})
			r.told(req, "Active: took slot under epoch 2")
			r.srv.Put(r.lease(req), sessiontest.Place{Epoch: 2, GiveUp: true})
			st := r.told(req, "Gave its slot up: it stands by")
			if slices.Contains(st.Notices, "Standing by") {
				t.Error("it was frozen as a standby")
			}
			if fence == hostapi.FenceStrict {
				r.await("its end", func() bool {
					_, err := p.Exit()
					return err == nil
				})
			} else {
				r.isAt(req, 0, false)
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			if !slices.Contains(p.signals, unix.SIGUSR1) || slices.Contains(p.signals, unix.SIGTERM) {
				t.Errorf("got the signals %v, want on_promote's, and no chance for a fenced holder to run on", p.signals)
			}
		})
	}
}
