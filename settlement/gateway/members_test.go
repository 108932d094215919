package gateway

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// member says what state a lease is in.
func (f *fixture) member(lease uint64, state joulev1.MemberState) {
	f.rules(func(s *joulev1.Service) {
		s.StartMs = 300_000
		s.Members = slices.DeleteFunc(slices.Clone(s.Members), func(m *joulev1.ServiceMember) bool { return m.LeaseId == lease })
		s.Members = append(s.Members, &joulev1.ServiceMember{LeaseId: lease, State: state})
	})
}

// W3: a draining task keeps its answers when its slot moves, unless its host falls silent. Once
// it has none, its host sees no connection any more.
func TestDrainingTaskKeepsItsAnswers(t *testing.T) {
	for _, contentType := range []string{"text/plain", "application/grpc"} {
		for _, then := range []joulev1.MemberState{memberDraining, memberReady, memberSilent} {
			f, finish := start(t, DefaultLimits()), make(chan struct{})
			old := f.host(7, 1, f.app("old", func(w http.ResponseWriter, _ *http.Request) {
				_ = http.NewResponseController(w).Flush()
				<-finish
				_, _ = io.WriteString(w, "whole")
			}))
			f.slot(1, old, 7, 1, running)
			c, base := f.clientOf("HTTP/2")
			r := request(t.Context(), "GET", base, "/", nil)
			r.Header.Set("Content-Type", contentType)
			resp, err := c.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			f.member(7, memberDraining)
			f.slot(1, f.host(8, 2, f.app("new", func(http.ResponseWriter, *http.Request) {})), 8, 2, running)
			f.member(7, then)
			if got := do(c, r); got.header.Get("App") != "new" {
				t.Errorf("a new request got %+v", got)
			}
			if then != memberSilent {
				close(finish)
			}
			b, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if whole := err == nil && string(b) == "whole"; whole == (then == memberSilent) {
				t.Errorf("%s, %s: got %q, %v", contentType, then, b, err)
			}
			if then == memberSilent {
				close(finish)
				continue
			}
			for deadline, open := time.Now().Add(5*time.Second), 1; open > 0; time.Sleep(time.Millisecond) {
				old.mu.Lock()
				open = len(old.conns)
				old.mu.Unlock()
				if time.Now().After(deadline) {
					t.Fatalf("%s, %s: %d connections stay open", contentType, then, open)
				}
			}
		}
	}
}

// W5: how long a request waits depends on what it waits for, unless the job says.
func TestHowLongARequestWaits(t *testing.T) {
	starting := []*joulev1.ServiceMember{{LeaseId: 7, State: memberStarting}}
	busy := []*joulev1.ServiceSlot{{Slot: 1, LeaseId: 7, Epoch: 1, State: running}} // with a max_concurrency of 0
	for name, tc := range map[string]struct {
		first, afterAMinute *joulev1.Service
		want                time.Duration
	}{
		"tasks are busy":      {&joulev1.Service{StartMs: 300_000, Slots: busy, Members: starting}, nil, 10 * time.Second},
		"there is none":       {&joulev1.Service{StartMs: 300_000}, nil, 30 * time.Second},
		"one starts":          {&joulev1.Service{StartMs: 300_000, Members: starting}, nil, 5 * time.Minute},
		"and then is busy":    {&joulev1.Service{StartMs: 300_000, Members: starting}, &joulev1.Service{StartMs: 300_000, Slots: busy}, 70 * time.Second},
		"the job says more":   {&joulev1.Service{StartMs: 300_000, WaitMs: 900_000}, nil, 15 * time.Minute},
		"the job says less":   {&joulev1.Service{StartMs: 300_000, WaitMs: 500, Members: starting}, nil, 500 * time.Millisecond},
		"the servers are old": {&joulev1.Service{}, nil, 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &service{customer: &customer{limits: new(DefaultLimits())}, surges: &surgeNotifier{}}
			s.update(nil, tc.first)
			if tc.afterAMinute != nil {
				time.AfterFunc(time.Minute, func() { s.update(nil, tc.afterAMinute) })
			}
			began := time.Now()
			if _, err := s.acquire(t.Context(), claim{}, 0); err != errWait || time.Since(began) != tc.want {
				t.Errorf("%s: got %v after %s, want %s", name, err, time.Since(began), tc.want)
			}
		})
	}
}

// W9: a request that ends its tasks gets two at most, and never the last one.
func TestRequestThatEndsItsTask(t *testing.T) {
	for _, tc := range []struct {
		tasks    uint32
		restarts bool
		never    bool
		want     int32
	}{{tasks: 1, want: 1}, {tasks: 2, want: 1}, {tasks: 2, restarts: true, want: 2}, {tasks: 3, want: 2}, {tasks: 6, want: 2}, {tasks: 6, never: true, want: 1}} {
		f := start(t, DefaultLimits())
		f.rules(func(s *joulev1.Service) { s.WaitMs, s.RetryNever = 1000, tc.never })
		var crashes atomic.Int32
		for n := uint32(1); n <= tc.tasks; n++ {
			lease := uint64(n)
			f.slot(n, f.host(lease, n, f.app("x", func(http.ResponseWriter, *http.Request) {
				crashes.Add(1)
				f.member(lease, memberFailed)
				f.slot(n, nil, 0, 0, waiting)
				if tc.restarts {
					time.AfterFunc(100*time.Millisecond, func() { f.member(lease+100, memberReady) })
				}
				panic(http.ErrAbortHandler)
			})), lease, n, running)
			f.member(lease, memberReady)
		}
		c, base := f.clientOf("HTTP/1.1")
		if got := do(c, request(t.Context(), "GET", base, "/", nil)); got.status != 502 || crashes.Load() != tc.want {
			t.Errorf("%+v: got %+v after %d crashes", tc, got, crashes.Load())
		}
	}
}

// W2: WebSockets have a limit of their own, and one that waits holds up no request.
func TestWebSocketsLeaveRoomForRequests(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		if !websocket.IsWebSocketUpgrade(r) {
			return
		}
		if c, err := new(websocket.Upgrader).Upgrade(w, r, nil); err == nil {
			_, _, _ = c.ReadMessage()
			_ = c.Close()
		}
	})
	f.rules(func(s *joulev1.Service) { s.MaxConcurrency, s.MaxWebsockets = 1, 3 })
	opened := make(chan *websocket.Conn, 4)
	for range 4 {
		go func() {
			c, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(f.users.URL, "http"), http.Header{"Host": {address}})
			if err != nil {
				t.Error(err)
			}
			opened <- c
		}()
	}
	has := func(sockets, waiting uint32) {
		t.Helper()
		for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(time.Millisecond) {
			l := f.table.Loads()[0]
			if l.Websockets == sockets && l.Waiting == waiting && l.InFlight == 0 {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("got %v, want %d WebSockets and %d that wait", l.ServiceLoad, sockets, waiting)
			}
		}
	}
	has(3, 1)
	c, base := f.clientOf("HTTP/1.1")
	if got := do(c, request(t.Context(), "GET", base, "/", nil)); got.status != 200 {
		t.Errorf("got %+v", got)
	}
	has(3, 1)
	for range 4 {
		if c := <-opened; c != nil {
			_ = c.Close()
		}
	}
	has(0, 0)
}
