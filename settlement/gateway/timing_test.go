package gateway

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The tests of this file run in virtual time, which passes only while everything waits for
// a timer. So "at once" is exactly 0 on any machine.

// pipes is a listener in memory.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
}

// servePipes runs a server until the test ends.
func servePipes(t *testing.T, s *http.Server) *pipes {
	p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	go func() { _ = s.Serve(p) }()
	t.Cleanup(func() { _ = s.Close() })
	return p
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	close(p.closed)
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Open implements Tunnels: every lease leads to the same server.
func (p *pipes) Open(ctx context.Context, _ ed25519.PublicKey, _ uint64, _ uint32) (net.Conn, error) {
	return p.dial(ctx, "", "")
}

// virtual is a gateway in virtual time, and a user's client. Its service has no slot yet.
type virtual struct {
	*fixture
	client *http.Client
	holder *host
}

// inVirtualTime runs test for HTTP/1.1 and for HTTP/2. app is the service's task.
func inVirtualTime(t *testing.T, limits Limits, app http.HandlerFunc, test func(*testing.T, *virtual)) {
	for _, version := range []string{"HTTP1", "HTTP2"} {
		t.Run(version, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Hour) }) // lets the last timers fire
				f := &fixture{t: t, service: testService()}
				f.table = NewTable("run.example", limits, servePipes(t, &http.Server{Handler: app}))
				log := slog.New(slog.DiscardHandler)
				f.handler = NewHandler(limits, f.table, log)
				f.server = f.table.addView()
				f.server.connected()
				f.say()
				users := servePipes(t, NewServer(limits, f.handler, log))
				tr := &http.Transport{DialContext: users.dial, Protocols: new(http.Protocols), ExpectContinueTimeout: time.Minute}
				tr.Protocols.SetHTTP1(version == "HTTP1")
				tr.Protocols.SetUnencryptedHTTP2(version == "HTTP2")
				holder := &host{key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
				test(t, &virtual{fixture: f, client: &http.Client{Transport: tr, Timeout: time.Hour}, holder: holder})
			})
		})
	}
}

func (v *virtual) request(method, path, body string) *http.Request {
	return request(v.t.Context(), method, "http://gateway", path, strings.NewReader(body))
}

// send sends a request, and returns once the gateway has done all that it can do at once.
func (v *virtual) send(method, body string) <-chan answered {
	result := make(chan answered, 1)
	go func() { result <- do(v.client, v.request(method, "/", body)) }()
	synctest.Wait()
	return result
}

func wantElapsed(t *testing.T, what string, since time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(since); got != want {
		t.Errorf("%s came after %v, want %v", what, got, want)
	}
}

const event = "data: x\n\n"

func readEvent(t *testing.T, body io.Reader) {
	t.Helper()
	b := make([]byte, len(event))
	if _, err := io.ReadFull(body, b); err != nil || string(b) != event {
		t.Fatalf("got %q and %v, want an event", b, err)
	}
}

// eventEverySecond sends its header at once, and then events until the request ends.
func eventEverySecond(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	for {
		_ = http.NewResponseController(w).Flush()
		select {
		case <-time.After(time.Second):
			_, _ = io.WriteString(w, event)
		case <-r.Context().Done():
			return
		}
	}
}

func TestEveryEventArrivesAtOnce(t *testing.T) {
	inVirtualTime(t, DefaultLimits(), eventEverySecond, func(t *testing.T, v *virtual) {
		v.slot(1, v.holder, 7, 1, running)
		began := time.Now()
		resp, err := v.client.Do(v.request("GET", "/", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		wantElapsed(t, "the header", began, 0)
		for i := range 20 {
			readEvent(t, resp.Body)
			wantElapsed(t, "an event", began, time.Duration(i+1)*time.Second)
		}
	})
}

func TestExpectContinueWaitsForNoTimeout(t *testing.T) {
	app := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/no" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, n)
	}
	inVirtualTime(t, DefaultLimits(), app, func(t *testing.T, v *virtual) {
		v.slot(1, v.holder, 7, 1, running)
		for range 5 {
			for _, tc := range []struct{ path, want string }{{"/yes", "200 1000000"}, {"/no", "403 "}} {
				r := v.request("POST", tc.path, strings.Repeat("x", 1_000_000))
				r.Header.Set("Expect", "100-continue")
				began := time.Now()
				got := do(v.client, r)
				wantElapsed(t, "the answer to "+tc.path, began, 0)
				if fmt.Sprint(got.status, " ", got.body) != tc.want {
					t.Errorf("%s: got %+v, want %s", tc.path, got, tc.want)
				}
			}
		}
	})
}

// W3
func TestBegunAnswerIsBrokenOffAtOnce(t *testing.T) {
	inVirtualTime(t, DefaultLimits(), eventEverySecond, func(t *testing.T, v *virtual) {
		v.slot(1, v.holder, 7, 1, running)
		result := v.send("GET", "")
		time.Sleep(1500 * time.Millisecond)
		moved := time.Now()
		v.slot(1, v.holder, 8, 2, running)
		got := <-result
		wantElapsed(t, "the end", moved, 0)
		if got.err == nil || got.body != event {
			t.Errorf("got %+v, want one event and an error", got)
		}
	})
}

// W5
func TestEveryWaitEndsAtOnce(t *testing.T) {
	app := func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }
	inVirtualTime(t, DefaultLimits(), app, func(t *testing.T, v *virtual) {
		for _, tc := range []struct {
			name   string
			before func()
		}{
			{"nobody holds the slot", func() {}},
			{"its holder is late", func() { v.slot(1, v.holder, 7, 1, late) }},
			{"it isn't ready", func() { v.slot(1, v.holder, 7, 1, waiting) }},
		} {
			tc.before()
			result := v.send("POST", "x")
			time.Sleep(217 * time.Millisecond) // no multiple of a likely polling interval
			moved := time.Now()
			v.slot(1, v.holder, 7, 1, running)
			got := <-result
			wantElapsed(t, tc.name+": the answer", moved, 0)
			if got.status != 200 || got.body != "x" || got.header.Get("Joule-Waited-Ms") != "217" {
				t.Errorf("%s: got %+v", tc.name, got)
			}
		}
	})
}

// W5
func TestRefusalsComeOnTime(t *testing.T) {
	l := DefaultLimits()
	l.Wait, l.Waiting = 300*time.Millisecond, 2
	inVirtualTime(t, l, http.NotFound, func(t *testing.T, v *virtual) {
		began := time.Now()
		first, second, third := v.send("GET", ""), v.send("GET", ""), v.send("GET", "")
		for _, tc := range []struct {
			result <-chan answered
			reason string
			after  time.Duration
		}{{third, "queue-full", 0}, {first, "no-task", l.Wait}, {second, "no-task", l.Wait}} {
			got := <-tc.result
			wantElapsed(t, tc.reason, began, tc.after)
			if got.status != 503 || got.header.Get("Joule-Error") != tc.reason {
				t.Errorf("got %+v, want %s", got, tc.reason)
			}
		}
	})
}
