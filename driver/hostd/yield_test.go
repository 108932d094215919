package hostd

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A task that is still downloading gives its slot up, so that a ready standby needn't wait for the download.
func TestPullingTaskGivesItsSlotUp(t *testing.T) {
	for _, fence := range []string{"continue", "strict"} {
		t.Run(fence, func(t *testing.T) {
			r := newPoolRig(t, 3).start()
			r.runner.pulls = true
			req := pooled(1, hostapi.Pool{Fence: fence})
			ctx, cancel := context.WithCancel(t.Context())
			var starting sync.WaitGroup
			defer starting.Wait()
			defer cancel()
			starting.Go(func() { _, _ = r.client.Start(ctx, req) }) // the pull never ends
			for _, epoch := range []uint32{3, 5} {
				if epoch > 3 {
					r.srv.Put(r.lease(req), sessiontest.Place{Epoch: epoch})
				}
				r.hears(req, fmt.Sprint("of epoch ", epoch), func(m *joulev1.Member) bool { return m.GetEpoch() == epoch })
				r.srv.Put(r.lease(req), sessiontest.Place{Epoch: epoch, GiveUp: true})
				r.hears(req, "that it is given up", func(m *joulev1.Member) bool { return m.GetGivenUp() == epoch })
			}
		})
	}
}
