package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var versions = []string{"HTTP/1.1", "HTTP/2", "HTTP/2 without TLS"}

// A task hears what the user said, and who he is.
func TestPlain(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Header().Set("Joule-Error", "forged")
		w.WriteHeader(http.StatusTeapot)
		_, _ = fmt.Fprintf(w, "%s %s %s %s from %s by %s %q", r.Method, r.Host, r.URL.RequestURI(), b, r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Forwarded-Proto"), r.Header["Connection"])
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		r := request(t.Context(), "POST", base, "/a%2Fb?x=1;y=%zz", strings.NewReader("body"))
		r.Header.Set("X-Forwarded-For", "forged")
		if v == "HTTP/1.1" {
			r.Header.Set("Connection", "X-Secret")
		}
		scheme := "https"
		if v == "HTTP/2 without TLS" {
			scheme = "http"
		}
		want := fmt.Sprintf("POST %s /a%%2Fb?x=1;y=%%zz body from 127.0.0.1 by %s []", address, scheme)
		if got := do(c, r); got.status != http.StatusTeapot || got.body != want || got.err != nil ||
			got.header.Get("Joule-Instance") != "L7" || got.header.Get("Joule-Tries") != "1" || got.header.Get("Joule-Error") != "" {
			t.Errorf("%s: got %+v, want %s", v, got, want)
		}
	}
	for host, want := range map[string]int{"chat.example.com": 418, "CHAT.example.com.:8443": 418, "other.run.example": 404, "127.0.0.1": 404} {
		c, base := f.clientOf("HTTP/1.1")
		r := request(t.Context(), "GET", base, "/", nil)
		r.Host = host
		if got := do(c, r); got.status != want {
			t.Errorf("%s: got %+v, want %d", host, got, want)
		}
	}
}

// Long bodies go through whole, both ways at once.
func TestLargeBodies(t *testing.T) {
	const size = 32 << 20
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		_, _ = io.Copy(w, r.Body)
	})
	body := make([]byte, size)
	_, _ = rand.Read(body)
	for _, v := range versions {
		c, base := f.clientOf(v)
		resp, err := c.Do(request(t.Context(), "POST", base, "/", bytes.NewReader(body)))
		if err != nil {
			t.Fatalf("%s: %v", v, err)
		}
		sum := sha256.New()
		n, err := io.Copy(sum, resp.Body)
		_ = resp.Body.Close()
		if err != nil || [32]byte(sum.Sum(nil)) != sha256.Sum256(body) {
			t.Errorf("%s: got %d bytes and %v", v, n, err)
		}
	}
	s := f.table.lookup(address)
	if in, out := s.counts.in.Load(), s.counts.out.Load(); in != 3*size || out != 3*size {
		t.Errorf("counted %d bytes from users and %d to them, want %d", in, out, 3*size)
	}
	s.customer.mu.Lock()
	defer s.customer.mu.Unlock()
	if s.customer.kept != 0 {
		t.Errorf("%d bytes of bodies are still kept", s.customer.kept)
	}
}

// Events arrive when they happen, and the answer's header before the first one.
func TestEvents(t *testing.T) {
	next, ended := make(chan struct{}), make(chan struct{})
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		c := http.NewResponseController(w)
		_ = c.Flush()
		for {
			select {
			case <-next:
				_, _ = io.WriteString(w, event)
				_ = c.Flush()
			case <-r.Context().Done():
				ended <- struct{}{}
				return
			}
		}
	})
	f.handler.proxy.FlushInterval = time.Hour // no event may wait for it
	for _, v := range versions {
		c, base := f.clientOf(v)
		c.Timeout = time.Minute
		resp, err := c.Do(request(t.Context(), "GET", base, "/", nil))
		if err != nil {
			t.Fatalf("%s: %v", v, err)
		}
		for range 20 {
			next <- struct{}{}
			readEvent(t, resp.Body)
		}
		_ = resp.Body.Close()
		<-ended
	}
}

// A client that goes away ends the task's work.
func TestClientGone(t *testing.T) {
	began, ended := make(chan struct{}, 1), make(chan error, 1)
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		began <- struct{}{}
		select {
		case <-r.Context().Done():
			ended <- nil
		case <-time.After(5 * time.Second):
			ended <- errNever
		}
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-began; cancel() }()
		do(c, request(ctx, "GET", base, "/", nil))
		if err := <-ended; err != nil {
			t.Errorf("%s: the task went on", v)
		}
	}
	s := f.table.lookup(address)
	if l, _ := s.load(nil); l.Failures != 0 || l.Repeats != 0 {
		t.Errorf("got %v, want no failures and no repeats", l)
	}
}

// W2: requests go where the fewest are, and no task gets more than it wants.
func TestBalance(t *testing.T) {
	f := start(t, DefaultLimits())
	f.rules(func(s *joulev1.Service) { s.MaxConcurrency = 4 })
	var mu sync.Mutex
	now, most := map[string]int{}, map[string]int{}
	release := make(chan struct{})
	for i, name := range []string{"one", "two"} {
		addr := f.app(name, func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			now[name]++
			most[name] = max(most[name], now[name])
			mu.Unlock()
			<-release
			mu.Lock()
			now[name]--
			mu.Unlock()
		})
		f.slot(uint32(i+1), f.host(uint64(i+7), uint32(i+1), addr), uint64(i+7), uint32(i+1), running)
	}
	c, base := f.clientOf("HTTP/1.1")
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if got := do(c, request(t.Context(), "GET", base, "/", nil)); got.status != 200 {
				t.Errorf("got %+v", got)
			}
		})
	}
	s := f.table.lookup(address)
	for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(time.Millisecond) {
		l, _ := s.load(nil)
		mu.Lock()
		busy := now["one"] + now["two"]
		mu.Unlock()
		if l.InFlight == 8 && l.Waiting == 12 && busy == 8 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v, want 8 in flight and 12 that wait", l)
		}
	}
	close(release)
	wg.Wait()
	if most["one"] != 4 || most["two"] != 4 {
		t.Errorf("got %v at once, want 4 each", most)
	}
}

// A client that asks first whether to send its body hears the task's own word.
func TestExpectContinue(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/no" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, n)
	})
	tr := &http.Transport{ExpectContinueTimeout: time.Minute}
	t.Cleanup(tr.CloseIdleConnections)
	for path, want := range map[string]string{"/yes": "200 1000000", "/no": "403 "} {
		for range 5 {
			r := request(t.Context(), "POST", f.users.URL, path, strings.NewReader(strings.Repeat("x", 1_000_000)))
			r.Header.Set("Expect", "100-continue")
			got := do(&http.Client{Transport: tr}, r)
			if fmt.Sprint(got.status, " ", got.body) != want {
				t.Errorf("%s: got %+v, want %s", path, got, want)
			}
			// What was left of the body is no request.
			if got := do(&http.Client{Transport: tr}, request(t.Context(), "POST", f.users.URL, "/yes", strings.NewReader("x"))); got.body != "1" {
				t.Errorf("the next request after %s: got %+v", path, got)
			}
		}
	}
}

// A task of HTTP/1.0 says by the connection's end alone that its answer is whole. One that
// dies in the middle hasn't said so.
func TestAnswerWithoutLength(t *testing.T) {
	f := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		_, _ = io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\nwords")
		if r.URL.Path == "/dies" {
			time.Sleep(50 * time.Millisecond) // what a reset overtakes is lost
			_ = c.(*net.TCPConn).SetLinger(0)
		}
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		if got := do(c, request(t.Context(), "GET", base, "/ends", nil)); got.err != nil || got.body != "words" {
			t.Errorf("%s: got %+v", v, got)
		}
		if got := do(c, request(t.Context(), "GET", base, "/dies", nil)); got.err == nil || got.body != "words" {
			t.Errorf("%s: a task that died: got %+v", v, got)
		}
	}
}

// For a client of HTTP/1.0, the connection's end is the answer's end. Only a reset tells it that a part is missing.
func TestAnOldClientLearnsOfACutAnswer(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "words")
		w.(http.Flusher).Flush()
		if r.URL.Path == "/dies" {
			panic(http.ErrAbortHandler)
		}
	})
	trusted := f.secure.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	for name, dial := range map[string]func() (net.Conn, error){
		"plain": func() (net.Conn, error) { return net.Dial("tcp", f.users.Listener.Addr().String()) },
		"TLS": func() (net.Conn, error) {
			return tls.Dial("tcp", f.secure.Listener.Addr().String(), &tls.Config{RootCAs: trusted})
		},
	} {
		get := func(path, headers string) (string, error) {
			c := testkit.Must(dial())
			defer func() { _ = c.Close() }()
			testkit.Must(fmt.Fprintf(c, "GET %s HTTP/1.0\r\nHost: %s\r\n%s\r\n", path, address, headers))
			got, err := io.ReadAll(c)
			return string(got), err
		}
		for _, headers := range []string{"", "Connection: keep-alive\r\n"} {
			if got, err := get("/ends", headers); err != nil || !strings.HasSuffix(got, "words") {
				t.Errorf("%s %q: a whole answer: got %q, %v", name, headers, got, err)
			}
			if got, err := get("/dies", headers); err == nil {
				t.Errorf("%s %q: a cut answer looks whole: %q", name, headers, got)
			}
		}
	}
}
