package hostd

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// lostRig is a hostd that hears no answer to OpenLease: a task's start failed, and
// nobody knows whether its lease is open.
func lostRig(t *testing.T) *rig {
	t.Helper()
	r := newRig(t)
	r.openWait = 300 * time.Millisecond
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Open = func(*joulev1.OpenLeaseRequest) error {
			return sessiontest.Refuse(connect.CodeUnavailable, joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no answer")
		}
	})
	r.start()
	if _, err := r.client.Start(t.Context(), request(1)); !isCode(err, hostapi.ErrUnavailable) {
		t.Fatalf("Start: got %v, want unavailable", err)
	}
	return r
}

// later ends hostd and starts it again after a time.
func (r *rig) later(by time.Duration) {
	r.t.Helper()
	if err := r.stop(); err != nil {
		r.t.Fatal(err)
	}
	r.clock.step(by)
	r.start()
}

func (r *rig) logged(words string) func() bool {
	return func() bool { return strings.Contains(r.logs.String(), words) }
}

// The lease was opened, the answer lost, and the job stopped: it is closed all the
// same, though no lease would be opened for it any more.
func TestLostAnswerOfAStoppedJob(t *testing.T) {
	r := lostRig(t)
	r.srv.AddLease(7, "h1", request(1).ID)
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Open = func(*joulev1.OpenLeaseRequest) error {
			return sessiontest.Refuse(connect.CodeFailedPrecondition, joulev1.ErrorReason_ERROR_REASON_ALLOCATION_STOPPED, "it is to stop")
		}
	})
	if got := r.srv.Closed(); len(got) != 0 {
		t.Errorf("closed: got %v, want none while the task may be asked for again", got)
	}
	r.later(orphanWait)
	r.await("the lease's close", func() bool { return cmp.Equal(r.srv.Closed(), []wire.LeaseID{7}) })
}

// The request was lost, and the task's next invocation runs: opening the first one's
// lease now, be it to close it, would take the devices from the second.
func TestLostRequestIsNotMadeAgain(t *testing.T) {
	for name, late := range map[string]bool{"never opened": false, "opened late": true} {
		t.Run(name, func(t *testing.T) {
			r := lostRig(t)
			var again atomic.Bool
			gaveUp := r.clock.now().UnixMilli()
			r.srv.Set(func(h *sessiontest.Hooks) {
				h.Open = func(req *joulev1.OpenLeaseRequest) error {
					if req.GetInvocation() == "inv1" && req.GetAuth().GetUnixMs() <= gaveUp { // a try of the failed start arrives late
						return sessiontest.Refuse(connect.CodeUnavailable, joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no answer")
					}
					again.Store(again.Load() || req.GetInvocation() == "inv1")
					return nil
				}
			})
			next := request(1)
			next.ID, next.Invocation = next.AllocID+"/web/inv2", "inv2"
			r.openWait = openWait // this start must succeed, however slow the machine is
			r.later(0)
			_, p := r.run(next)
			r.later(orphanWait)
			r.await("the first question", r.logged("will ask once more"))
			var want []wire.LeaseID
			if late { // by a server that was paused
				want = append(want, 8)
				r.srv.AddLease(8, "h1", request(1).ID)
			}
			r.later(-orphanWait) // the note waits for longer than any does: it is due
			r.await("the last question", func() bool {
				return r.logged("needs no closing")() || r.logged("never ran closed")()
			})
			if got := r.srv.Closed(); again.Load() || !cmp.Equal(got, want) {
				t.Errorf("closed: got %v, want %v; the first invocation's lease asked for again: %v", got, want, again.Load())
			}
			p.end(0, 0)
			r.wantExact(r.bill(next), p)
		})
	}
}

// Another server than the one whose answer was lost refuses the lease.
func TestLostAnswerThenRefused(t *testing.T) {
	r := newRig(t)
	var asked atomic.Int32
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Open = func(*joulev1.OpenLeaseRequest) error {
			if asked.Add(1) == 1 {
				r.srv.AddLease(7, "h1", request(1).ID)
				return sessiontest.Refuse(connect.CodeUnavailable, joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no answer")
			}
			return sessiontest.Refuse(connect.CodeFailedPrecondition, joulev1.ErrorReason_ERROR_REASON_ALLOCATION_STOPPED, "it is to stop")
		}
	})
	r.start()
	if _, err := r.client.Start(t.Context(), request(1)); !isCode(err, hostapi.ErrRefused) {
		t.Fatalf("Start: got %v, want it refused", err)
	}
	r.later(orphanWait)
	r.await("the lease's close", func() bool { return cmp.Equal(r.srv.Closed(), []wire.LeaseID{7}) })
}

// A server that is too old to know a lease by its task closes the others, and this
// one once it is upgraded.
func TestLostAnswerAndAnOldServer(t *testing.T) {
	r := lostRig(t)
	r.srv.AddLease(7, "h1", request(1).ID)
	r.srv.Set(func(h *sessiontest.Hooks) { h.Open, h.CloseByID = nil, true })
	r.later(orphanWait)
	r.await("the refusal", r.logged("not closed yet"))
	r.runner.mu.Lock()
	r.runner.failStart = "no such file"
	r.runner.mu.Unlock()
	if _, err := r.client.Start(t.Context(), request(2)); err != nil {
		t.Fatal(err)
	}
	other, _ := r.srv.Lease(request(2).ID)
	r.await("the other lease's close", func() bool { return cmp.Equal(r.srv.Closed(), []wire.LeaseID{other.ID}) })
	r.srv.Set(func(h *sessiontest.Hooks) { h.CloseByID = false })
	r.await("the lease's close", func() bool { return cmp.Equal(r.srv.Closed(), []wire.LeaseID{other.ID, 7}) })
}
