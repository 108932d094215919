package hostd

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/session/sessiontest"
)

// With the servers' leave a host makes fewer records, unless its supplier has chosen the pace.
// The bill stays exact, across a restart too.
func TestU8_HostWaitsBetweenRecords(t *testing.T) {
	for _, always := range []bool{false, true} {
		r := newRig(t)
		r.cfg.RecordAlways = always
		r.srv.Set(func(h *sessiontest.Hooks) { h.WaitMs = 60_000 })
		r.start()
		req := request(1)
		_, p := r.run(req)
		records := func() int { l, _ := r.srv.Lease(req.ID); return len(l.Accepted) }
		r.records(req, 1)
		if always {
			r.records(req, 10)
		} else {
			r.await("ten checkpoints without a record", func() bool {
				before := records()
				time.Sleep(10 * r.cfg.Checkpoint)
				return records() == before
			})
		}
		before := records()
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
		r.srv.Set(func(h *sessiontest.Hooks) { h.WaitMs = 100 })
		r.start()
		r.records(req, before+4) // waits end
		p.end(0, 0)
		r.wantExact(r.bill(req), p)
	}
}
