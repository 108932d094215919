package hostd

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// others adds two servers, which know the lease that the first one opens next as its first.
func (r *rig) others(req *hostapi.StartRequest) []*sessiontest.Server {
	pub, err := PublicKey(r.cfg.DataDir)
	if err != nil {
		r.t.Fatal(err)
	}
	all := []*sessiontest.Server{r.srv}
	for range 2 {
		srv := sessiontest.New(r.t)
		srv.Enroll("h1", pub)
		srv.AddLease(1, "h1", req.ID)
		r.cfg.Servers = append(r.cfg.Servers, srv.URL())
		all = append(all, srv)
	}
	for _, srv := range all {
		srv.Set(func(h *sessiontest.Hooks) { h.MemberHeartbeatMs, h.Servers = 20, 3 })
	}
	return all
}

// A standby runs once a majority of the servers has acknowledged its epoch. Those that
// don't know of it yet hold nobody up, and take nothing away.
func TestPromotionByAMajority(t *testing.T) {
	r := newPoolRig(t, 0)
	req := pooled(1, hostapi.Pool{})
	servers := r.others(req)
	r.start()
	// Leases are opened at the first server alone.
	r.await("all sessions", func() bool {
		return !slices.ContainsFunc(servers, func(s *sessiontest.Server) bool { return s.Sessions() == 0 })
	})
	for _, srv := range servers[1:] {
		srv.Set(func(h *sessiontest.Hooks) {
			h.Open = func(*joulev1.OpenLeaseRequest) error {
				return sessiontest.Refuse(14, joulev1.ErrorReason_ERROR_REASON_NOT_LEADER, "")
			}
		})
	}
	_, p := r.run(req)
	r.isAt(req, 0, true)
	servers[0].Put(1, sessiontest.Place{Epoch: 5})
	for _, srv := range servers {
		r.await("the epoch to be claimed everywhere", func() bool { return srv.Member(1).GetEpoch() == 5 })
	}
	time.Sleep(100 * time.Millisecond)
	if frozen, _ := p.Frozen(); !frozen {
		t.Error("it runs by the word of one server in three")
	}
	servers[2].Put(1, sessiontest.Place{Epoch: 5})
	r.isAt(req, 5, false)
}

// Servers from before pools open every lease under epoch 1 and acknowledge none: its task
// just runs, fenced or not.
func TestServersWithoutPools(t *testing.T) {
	r := newRig(t).start()
	r.await("a session", func() bool { return r.srv.Sessions() > 0 })
	for n, fence := range []string{hostapi.FenceContinue, hostapi.FenceStrict} {
		req := pooled(n, hostapi.Pool{Fence: fence})
		st, p := r.run(req)
		if st.Pool != nil {
			t.Errorf("%s: got %+v, want no member", fence, st.Pool)
		}
		r.records(req, 2)
		p.end(0, 0)
		r.wantExact(r.bill(req), p)
	}
}

// A fenced task whose lease is opened before any server has welcomed this host waits until
// it is known that they have no say.
func TestServersWithoutPoolsAreHeardLate(t *testing.T) {
	r := newRig(t)
	welcome := make(chan struct{})
	r.srv.Set(func(h *sessiontest.Hooks) { h.Hello = func(*joulev1.Hello) error { <-welcome; return nil } })
	r.start()
	time.AfterFunc(100*time.Millisecond, func() { close(welcome) })
	req := pooled(1, hostapi.Pool{Fence: hostapi.FenceStrict})
	st, p := r.run(req)
	if st.Pool != nil {
		t.Errorf("got %+v, want no member", st.Pool)
	}
	p.end(0, 0)
	r.wantExact(r.bill(req), p)
}

func TestWordsOfTheServerAtOpening(t *testing.T) {
	r := newPoolRig(t, 0)
	r.srv.Set(func(h *sessiontest.Hooks) { h.Notes = []string{"two of the pool are on one host"} })
	r.start()
	if st, _ := r.run(pooled(1, hostapi.Pool{})); !slices.Contains(st.Notes, "two of the pool are on one host") {
		t.Errorf("got notes %q", st.Notes)
	}
}

func TestSignalThatIsNone(t *testing.T) {
	r := newPoolRig(t, 0).start()
	_, err := r.client.Start(t.Context(), pooled(1, hostapi.Pool{OnPromote: "SIGWHAT"}))
	if !isCode(err, hostapi.ErrInvalid) || !strings.HasPrefix(err.Error(), "pool.on_promote: must be a signal") || !strings.Contains(err.Error(), `"SIGWHAT"`) {
		t.Errorf("got %v", err)
	}
}

func TestHeartbeatsAskForTheConfiguredSlotLease(t *testing.T) {
	r := newPoolRig(t, 3)
	r.cfg.MinSlotLease = 7 * time.Second
	var asked atomic.Uint32
	r.srv.Set(func(h *sessiontest.Hooks) {
		h.Beat = func(hb *joulev1.Heartbeat) bool {
			if len(hb.GetMembers()) > 0 {
				asked.CompareAndSwap(0, hb.GetTermMs())
			}
			return true
		}
	})
	r.start().run(pooled(1, hostapi.Pool{}))
	r.await("a member's heartbeat", func() bool { return asked.Load() != 0 })
	if got := asked.Load(); got != 7000 {
		t.Errorf("the host asked for %d ms, want 7000", got)
	}
}

// An orderly end asks for a term that lasts until the next hostd, and doesn't wait for
// servers that don't answer.
func TestOrderlyEndIsNoFailover(t *testing.T) {
	for name, answers := range map[string]bool{"heard": true, "nobody answers": false} {
		t.Run(name, func(t *testing.T) {
			r := newPoolRig(t, 3).start()
			req := pooled(1, hostapi.Pool{})
			r.run(req)
			r.hears(req, "of it", func(m *joulev1.Member) bool { return m.GetEpoch() == 3 })
			if info, err := r.client.Host(t.Context()); err != nil || info.TermMs < 500 || info.TermMs > 10_000 {
				t.Errorf("got a term of %d ms, %v, want from 500 ms to 10 s", info.TermMs, err)
			}
			var longest atomic.Uint32
			r.srv.Set(func(h *sessiontest.Hooks) {
				h.Beat = func(hb *joulev1.Heartbeat) bool {
					longest.Store(max(longest.Load(), hb.GetTermMs()))
					return answers
				}
			})
			began := time.Now()
			if err := r.stop(); err != nil {
				t.Fatal(err)
			}
			took := time.Since(began)
			r.await("a heartbeat that asks for 10 s", func() bool { return longest.Load() == 10_000 }) // the server may read it late
			r.srv.Set(func(h *sessiontest.Hooks) { h.Beat = nil })
			if took > 5*time.Second || !answers && took < 250*time.Millisecond {
				t.Errorf("the end took %v", took)
			}
			r.start()
			r.hears(req, "of it again", func(m *joulev1.Member) bool { return m.GetEpoch() == 3 })
		})
	}
}
