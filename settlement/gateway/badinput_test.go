package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// raw sends bytes to the gateway and returns all that comes back until it ends the
// connection, or the time is over.
func (f *fixture) raw(text string, wait time.Duration) (string, error) {
	f.t.Helper()
	c, err := net.Dial("tcp", f.users.Listener.Addr().String())
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, text); err != nil {
		return "", err
	}
	_ = c.SetReadDeadline(time.Now().Add(wait))
	b, err := io.ReadAll(c)
	return string(b), err
}

// Whatever a client sends, it hears what is wrong, or is cut off; and others are served.
func TestBadInput(t *testing.T) {
	l := DefaultLimits()
	l.HeaderBytes, l.HeaderTime, l.Stall, l.ClientRequests = 8<<10, 200*time.Millisecond, 200*time.Millisecond, 3
	f := start(t, l)
	hung := make(chan struct{})
	f.slot(1, f.host(7, 1, f.app("one", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hang" {
			<-hung
		}
		if r.URL.Path == "/much" {
			for {
				if _, err := w.Write(make([]byte, 1<<20)); err != nil {
					return
				}
			}
		}
		if r.URL.Path == "/early" {
			_, _ = io.WriteString(w, "no")
			return
		}
		if _, err := io.Copy(io.Discard, r.Body); err == nil {
			_, _ = io.WriteString(w, "whole")
		}
	})), 7, 1, running)
	line := "GET / HTTP/1.1\r\nHost: " + address + "\r\n"
	for name, tc := range map[string]struct{ text, want string }{
		"a long header":         {line + "X: " + strings.Repeat("x", 20<<10) + "\r\n\r\n", "431 "},
		"many short headers":    {line + strings.Repeat("Keep-Alive: x\r\n", 600) + "Connection: close\r\n\r\n", "200 "}, // the task never sees these
		"no HTTP":               {"\x16\x03\x01\x00\x00\r\n\r\n", "400 "},
		"two lengths":           {line + "Content-Length: 1\r\nContent-Length: 2\r\n\r\n", "400 "},
		"length and chunks":     {"POST / HTTP/1.1\r\nHost: " + address + "\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n0\r\n\r\n", "200 "},
		"no host":               {"GET / HTTP/1.1\r\n\r\n", "400 "},
		"a half header":         {line, ""},
		"a body that stalls":    {"POST / HTTP/1.1\r\nHost: " + address + "\r\nContent-Length: 10\r\n\r\nhalf", "408 "},
		"an endless host":       {"GET / HTTP/1.0\r\nHost: " + strings.Repeat("x", 4000) + "\r\n\r\n", "404 "},
		"an upgrade to nothing": {line + "Connection: Upgrade, close\r\nUpgrade: nothing\r\n\r\n", "200 "},
	} {
		got, err := f.raw(tc.text, 3*time.Second)
		if err != nil || tc.want == "" && got != "" || !strings.HasPrefix(got, strings.TrimSuffix("HTTP/1.1 "+tc.want, "HTTP/1.1 ")) && !strings.HasPrefix(got, "HTTP/1.0 "+tc.want) {
			t.Errorf("%s: got %.300q, %v, want %q", name, got, err, tc.want)
		}
	}

	// What is left of a body that the task didn't want is never taken for a request.
	got, err := f.raw("POST /early HTTP/1.1\r\nHost: "+address+"\r\nContent-Length: 1000\r\n\r\n"+line+"\r\n", 3*time.Second)
	if err != nil || strings.Count(got, "HTTP/1.1 ") != 1 || !strings.Contains(got, "Connection: close") {
		t.Errorf("an early answer: got %q, %v", got, err)
	}

	// A client that takes nothing of a long answer is cut off, and its task is free again.
	c, err := net.Dial("tcp", f.users.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_, _ = fmt.Fprintf(c, "GET /much HTTP/1.1\r\nHost: %s\r\n\r\n", address)
	if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != 200 {
		t.Fatalf("got %v, %v", resp, err)
	}
	s := f.table.lookup(address)
	testkit.Until(t, 10*time.Second, "the end of a request whose client takes nothing", func() bool {
		l, _ := s.load(nil)
		return l.InFlight == 0
	})

	// One address has so many requests at once; those beyond hear it.
	hc, base := f.clientOf("HTTP/2")
	for range 3 {
		go do(hc, request(t.Context(), "GET", base, "/hang", nil))
	}
	testkit.Until(t, 5*time.Second, "three requests in flight", func() bool {
		l, _ := s.load(nil)
		return l.InFlight == 3
	})
	if got := do(hc, request(t.Context(), "GET", base, "/", nil)); got.status != 429 || got.header.Get("Retry-After") == "" || !strings.Contains(got.body, "3 requests") {
		t.Errorf("got %+v", got)
	}
	close(hung)
}
