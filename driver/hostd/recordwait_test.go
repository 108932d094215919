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

// Between two regular records, every checkpoint reaches the server as a provisional record. The
// chain and the bill stay right if the server commits one of them, and across a restart.
func TestU9_HostSendsProvisionalRecords(t *testing.T) {
	r := newRig(t)
	r.srv.Set(func(h *sessiontest.Hooks) { h.ProvisionalMs = 60_000 })
	r.start()
	req := request(1)
	_, p := r.run(req)
	var lease sessiontest.Lease
	r.await("ten provisional records after the last regular one", func() bool {
		lease, _ = r.srv.Lease(req.ID)
		return lease.Provisional.Seq >= lease.Last().Seq+10
	})
	if lease.Provisional.Active.WallMs <= lease.Last().Active.WallMs {
		t.Errorf("the provisional record %+v is not ahead of %+v", lease.Provisional, lease.Last())
	}
	r.emptySpool()
	r.srv.CommitProvisional(lease.ID)
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	r.srv.Set(func(h *sessiontest.Hooks) { h.ProvisionalMs = 100 })
	r.start()
	r.records(req, len(lease.Accepted)+5) // the permission ends again and again
	p.end(0, 0)
	r.wantExact(r.bill(req), p)
}
