package session

import (
	"crypto/ed25519"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/standby"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// pooled runs sessions of a host with a member to a server that beats once a minute, and
// as the hooks say while there are members.
func pooled(t *testing.T, memberMs int64) *fixture {
	f := &fixture{srv: newServer(t)}
	f.srv.Set(func(h *sessiontest.Hooks) {
		h.HeartbeatMs, h.MemberHeartbeatMs, h.List, h.Servers = 60_000, memberMs, 9, 3
	})
	cfg := config(t, f.srv.URL())
	f.srv.Enroll("h1", cfg.Key.Public().(ed25519.PublicKey))
	host := newHost()
	host.members = []standby.Member{{Lease: 1, Epoch: 4, GivenUp: 2, Ready: true}, {Lease: 2, Leaving: true}}
	f.srv.Put(1, sessiontest.Place{Epoch: 4})
	f.Sessions = run(t, cfg, host)
	return f
}

func TestHeartbeatsCarryMembers(t *testing.T) {
	f := pooled(t, 10)
	h := f.hostOf()
	f.srv.Await(t, "acknowledgements", func() bool { h.mu.Lock(); defer h.mu.Unlock(); return len(h.acks) >= 5 })
	if m := f.srv.Member(1); m.GetEpoch() != 4 || m.GetGivenUp() != 2 || !m.GetReady() || m.GetLeaving() {
		t.Errorf("the server heard %v", m)
	}
	if m := f.srv.Member(2); m.GetEpoch() != 0 || m.GetReady() || !m.GetLeaving() {
		t.Errorf("the server heard %v", m)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	want := standby.Ack{Session: 1, Number: h.sent[0], Server: f.srv.URL()[len("http://"):], List: 9, Servers: 3,
		Places: []standby.Place{{Lease: 1, Epoch: 4, Renewed: true}, {Lease: 2}}}
	if diff := cmp.Diff(want, h.acks[0]); diff != "" {
		t.Errorf("acknowledgement (-want +got):\n%s", diff)
	}
}

// A host hears which gateways a server knows, and each time that they change. One whose key
// can't be one is left out.
func TestGatewaysAreNamed(t *testing.T) {
	f := pooled(t, 10)
	h, key := f.hostOf(), make([]byte, ed25519.PublicKeySize)
	for _, name := range []string{"g1", "g2"} {
		f.srv.Gateways(&joulev1.Gateway{Name: name, Address: "127.0.0.1:1", PublicKey: key}, &joulev1.Gateway{Name: "no key", Address: "127.0.0.1:2"})
		want := map[string][]hostapi.Gateway{f.srv.URL(): {{Name: name, Address: "127.0.0.1:1", PublicKey: key}}}
		f.srv.Await(t, "the host to hear of "+name, func() bool { h.mu.Lock(); defer h.mu.Unlock(); return cmp.Equal(h.gateways, want) })
	}
}

// A change is said at once, however far off the next heartbeat is.
func TestBeatAtOnce(t *testing.T) {
	f := pooled(t, 60_000)
	h := f.hostOf()
	acked := func(n int) func() bool {
		return func() bool { h.mu.Lock(); defer h.mu.Unlock(); return len(h.acks) >= n }
	}
	f.srv.Await(t, "the first heartbeat", acked(1))
	f.Beat()
	f.srv.Await(t, "another", acked(2))
}

func TestPlacesOutOfTurn(t *testing.T) {
	f := pooled(t, 60_000)
	f.srv.Await(t, "a session", func() bool { return f.Status()[0].Connected })
	f.srv.Put(2, sessiontest.Place{Epoch: 6, GiveUp: true})
	h := f.hostOf()
	f.srv.Await(t, "the place", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return slices.Contains(h.places, standby.Place{Lease: 2, Epoch: 6, GiveUp: true})
	})
	f.srv.CutAll()
	f.srv.Await(t, "the session's end", func() bool { h.mu.Lock(); defer h.mu.Unlock(); return slices.Equal(h.ended, []uint64{1}) })
}

// A server from before pools is told nothing of members, and isn't asked to hear them.
func TestServerWithoutPools(t *testing.T) {
	f := pooled(t, 0)
	f.srv.Await(t, "a heartbeat", func() bool { l, _ := f.srv.Lease("a/t/1"); return l.Beats == 1 })
	if !f.WithoutPools() {
		t.Error("the server counts as one with a say in pools")
	}
	f.Beat()
	f.hostOf().add(1, 1)
	f.Wake()
	f.drained(t)
	if l, _ := f.srv.Lease("a/t/1"); l.Beats != 1 || f.srv.Member(1) != nil {
		t.Errorf("got %d heartbeats and member %v, want one and none", l.Beats, f.srv.Member(1))
	}
}

// acceptingCarrier is a server in memory that accepts batches of one record.
type acceptingCarrier struct {
	carrier
	down chan *joulev1.SessionDown
}

func (c acceptingCarrier) Send(m *joulev1.SessionUp) error {
	if b := m.GetUsageBatch(); b != nil {
		ack := &joulev1.BatchAck{Number: b.Number, Statuses: []joulev1.RecordStatus{joulev1.RecordStatus_RECORD_STATUS_ACCEPTED}}
		c.down <- &joulev1.SessionDown{Message: &joulev1.SessionDown_BatchAck{BatchAck: ack}}
	}
	return nil
}

// Records go up all the time: that must put off no heartbeat that renews a term.
func TestBatchesPutOffNoTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost()
		h.members = []standby.Member{{Lease: 1, Epoch: 4, Ready: true}}
		s, err := New(config(t, "http://unused.example"), h, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		down := make(chan *joulev1.SessionDown, 1)
		st := &stream{s: s, srv: s.servers[0], bidi: acceptingCarrier{down: down}, down: down, late: stopped(), paused: stopped()}
		st.pace = intervalsOf(&joulev1.Welcome{HeartbeatMs: 60_000, MemberHeartbeatMs: 20})
		go func() { _, _ = st.serve(t.Context()) }()
		for range 401 {
			h.add(1, 1)
			s.Wake()
			time.Sleep(time.Millisecond)
		}
		synctest.Wait()
		if len(h.sent) != 21 || st.batch != 401 {
			t.Errorf("got %d heartbeats and %d batches in 401 ms, want a heartbeat each 20 ms and a batch each ms", len(h.sent), st.batch)
		}
	})
}
