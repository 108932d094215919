package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// moving is a service whose task hangs, until its slot moves to one that answers.
func moving(t *testing.T) (f *fixture, arrived chan struct{}, move func()) {
	t.Helper()
	f = start(t, DefaultLimits())
	arrived = make(chan struct{}, 1)
	first := f.host(7, 1, f.app("first", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/begun" {
			_, _ = io.WriteString(w, "the first half")
			_ = http.NewResponseController(w).Flush()
		}
		if r.URL.Path != "/unread" {
			_, _ = io.Copy(io.Discard, r.Body)
		}
		arrived <- struct{}{}
		<-r.Context().Done()
	}))
	second := f.host(8, 2, f.app("second", func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprintf(w, "%s of %d", r.Method, len(b))
	}))
	f.slot(1, first, 7, 1, running)
	return f, arrived, func() { f.slot(1, second, 8, 2, running) }
}

// W3, W4, W7: what its old holder was doing is done by the new one, where that is safe. What
// isn't is said to have failed, with the reason.
func TestSlotMoves(t *testing.T) {
	for _, tc := range []struct {
		method, path string
		body         string
		key, all     bool
		want         string
	}{
		{method: "GET", want: "GET of 0"},
		{method: "OPTIONS", want: "OPTIONS of 0"},
		{method: "POST", body: "pay", key: true, want: "POST of 3"},
		{method: "POST", body: "infer", all: true, want: "POST of 5"},
		{method: "POST", body: strings.Repeat("x", 64<<10), all: true, want: "POST of 65536"},
		{method: "POST", body: strings.Repeat("x", 64<<10+1), all: true, want: "its body is longer than the 65536 bytes that are kept"},
		{method: "POST", body: "pay", want: "it may have been carried out"},
		{method: "DELETE", want: "it may have been carried out"},
	} {
		for _, v := range versions {
			f, arrived, move := moving(t)
			f.rules(func(s *joulev1.Service) { s.RetryAll = tc.all })
			go func() { <-arrived; move() }()
			c, base := f.clientOf(v)
			r := request(t.Context(), tc.method, base, "/"+tc.path, strings.NewReader(tc.body))
			if tc.key {
				r.Header.Set("Idempotency-Key", "1")
			}
			got := do(c, r)
			repeated := strings.Contains(tc.want, " of ")
			if !strings.Contains(got.body, tc.want) || repeated != (got.status == 200) || !repeated && (got.status != 502 || got.header.Get("Joule-Error") != "not-repeated") {
				t.Errorf("%s: %s of %d: got %d %.200s %v, want %q", v, tc.method, len(tc.body), got.status, got.body, got.err, tc.want)
			}
			if repeated && (got.header.Get("Joule-Tries") != "2" || got.header.Get("Joule-Instance") != "L8") {
				t.Errorf("%s: %s: got header %v", v, tc.method, got.header)
			}
		}
	}
}

// A task whose host is late loses what may be repeated to another one, long before its slot
// moves. The rest waits for its answer, and so does all of it where there is no other task.
func TestLateHost(t *testing.T) {
	for _, tc := range []struct {
		method string
		others bool
		want   string
	}{{"GET", true, "other"}, {"POST", true, "late"}, {"GET", false, "late"}} {
		f := start(t, DefaultLimits())
		arrived, answer := make(chan struct{}, 1), make(chan struct{})
		slow := f.host(7, 1, f.app("late", func(w http.ResponseWriter, r *http.Request) {
			arrived <- struct{}{}
			select {
			case <-answer:
				_, _ = io.WriteString(w, "late")
			case <-r.Context().Done():
			}
		}))
		f.slot(1, slow, 7, 1, running)
		go func() {
			<-arrived
			if tc.others {
				f.slot(2, f.host(8, 2, f.app("other", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "other") })), 8, 2, running)
			}
			f.slot(1, slow, 7, 1, late)
			if tc.want == "late" {
				time.AfterFunc(200*time.Millisecond, func() { close(answer) })
			}
		}()
		c, base := f.clientOf("HTTP/1.1")
		if got := do(c, request(t.Context(), tc.method, base, "/", nil)); got.status != 200 || got.body != tc.want {
			t.Errorf("%s, others %t: got %d %q, want %q", tc.method, tc.others, got.status, got.body, tc.want)
		}
	}
}

// W3: an answer that has begun is broken off: the client must not take the half for the whole.
func TestBegunAnswerIsBrokenOff(t *testing.T) {
	for _, v := range versions {
		f, arrived, move := moving(t)
		c, base := f.clientOf(v)
		resp, err := c.Do(request(t.Context(), "GET", base, "/begun", nil))
		if err != nil {
			t.Fatal(err)
		}
		<-arrived
		go move()
		b, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err == nil || string(b) != "the first half" {
			t.Errorf("%s: got %q and %v", v, b, err)
		}
	}
}

// awaitWaiting returns once so many requests are queued.
func (f *fixture) awaitWaiting(want uint32) {
	f.t.Helper()
	for deadline := time.Now().Add(30 * time.Second); f.table.Loads()[0].Waiting != want; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			f.t.Fatalf("got the load %v, want %d requests that wait", f.table.Loads()[0], want)
		}
	}
}

// W5: nobody who may wait hears of a time without a holder; and the wait ends with an event.
func TestWaitsForTask(t *testing.T) {
	l := DefaultLimits()
	l.Wait = time.Minute
	f := start(t, l)
	h := f.host(7, 1, f.app("one", func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	for name, tc := range map[string]struct{ before, after func() }{
		"nobody holds the slot": {func() { f.slot(1, h, 0, 0, waiting) }, func() { f.slot(1, h, 7, 1, running) }},
		"its holder is late":    {func() { f.slot(1, h, 7, 1, late) }, func() { f.slot(1, h, 7, 1, running) }},
		"it isn't ready":        {func() { f.slot(1, h, 7, 1, waiting) }, func() { f.slot(1, h, 7, 1, running) }},
	} {
		tc.before()
		c, base := f.clientOf("HTTP/1.1")
		result := make(chan answered, 1)
		go func() { result <- do(c, request(t.Context(), "POST", base, "/", strings.NewReader("x"))) }()
		f.awaitWaiting(1)
		time.Sleep(200 * time.Millisecond)
		tc.after()
		got := <-result
		waited, _ := strconv.Atoi(got.header.Get("Joule-Waited-Ms"))
		if got.status != 200 || got.body != "x" || got.header.Get("Joule-Tries") != "1" || waited < 100 {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

// A host that refuses, or isn't connected, has no say: whatever it is, the request goes on
// to the next one, or waits.
func TestRefusingHosts(t *testing.T) {
	f := start(t, DefaultLimits())
	body := strings.Repeat("x", 1<<20) // more than is kept: nothing of it was read
	bad := f.host(7, 9, f.app("bad", func(http.ResponseWriter, *http.Request) { t.Error("a task that doesn't hold its slot heard a request") }))
	dead := f.host(8, 2, "127.0.0.1:1")
	gone := f.host(9, 3, "127.0.0.1:1")
	_ = gone.uplink.Close()
	good := f.host(10, 4, f.app("good", func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	f.slot(1, bad, 7, 1, running) // its host has epoch 9
	f.slot(2, dead, 8, 2, running)
	f.slot(3, gone, 9, 3, running)
	f.slot(4, good, 10, 4, running)
	c, base := f.clientOf("HTTP/1.1")
	for range 20 {
		if got := do(c, request(t.Context(), "POST", base, "/", strings.NewReader(body))); got.status != 200 || got.header.Get("App") != "good" || got.header.Get("Joule-Tries") != "1" {
			t.Fatalf("got %+v", got)
		}
	}
}

// W5: too many wait, or too long: each hears it, and when to come back.
func TestWaitsAreBounded(t *testing.T) {
	for reason, tc := range map[string]struct {
		wait  time.Duration
		ahead uint32 // requests that wait already
	}{"queue-full": {time.Minute, 2}, "no-task": {300 * time.Millisecond, 0}} {
		l := DefaultLimits()
		l.Wait, l.Waiting = tc.wait, 2
		f := start(t, l)
		f.say()
		c, base := f.clientOf("HTTP/1.1")
		for range tc.ahead {
			go do(c, request(t.Context(), "GET", base, "/", nil))
		}
		f.awaitWaiting(tc.ahead)
		got := do(c, request(t.Context(), "GET", base, "/", nil))
		if got.status != 503 || got.header.Get("Retry-After") == "" || got.header.Get("Joule-Error") != reason {
			t.Errorf("got %+v, want %s", got, reason)
		}
	}
}

// A request that ends every task which gets it doesn't go round for ever.
func TestPoisonousRequest(t *testing.T) {
	f := start(t, DefaultLimits())
	tries := make(chan struct{}, 100)
	for i := range 5 {
		n := uint32(i + 1)
		h := f.host(uint64(n), n, f.app("x", func(w http.ResponseWriter, r *http.Request) {
			tries <- struct{}{}
			panic(http.ErrAbortHandler)
		}))
		f.slot(n, h, uint64(n), n, running)
	}
	c, base := f.clientOf("HTTP/1.1")
	got := do(c, request(t.Context(), "GET", base, "/", nil))
	if got.status != 502 || got.header.Get("Joule-Tries") != "3" || len(tries) != 3 {
		t.Errorf("got %+v after %d tries", got, len(tries))
	}
}

// Where the job asks for it, a browser stays with its task, and leaves it with the slot.
func TestAffinity(t *testing.T) {
	f := start(t, DefaultLimits())
	f.rules(func(s *joulev1.Service) { s.Affinity = true })
	hosts := map[string]*host{}
	for i, name := range []string{"one", "two", "three"} {
		n := uint32(i + 1)
		hosts[name] = f.host(uint64(n), n, f.app(name, func(http.ResponseWriter, *http.Request) {}))
		f.slot(n, hosts[name], uint64(n), n, running)
	}
	c, base := f.clientOf("HTTP/2")
	r := request(t.Context(), "GET", base, "/", nil)
	got := do(c, r)
	cookie, _, _ := strings.Cut(got.header.Get("Set-Cookie"), ";")
	if !strings.HasPrefix(cookie, affinityCookie+"=") {
		t.Fatalf("got %+v", got)
	}
	r.Header.Set("Cookie", cookie)
	first := got.header.Get("App")
	for range 20 {
		if got := do(c, r); got.header.Get("App") != first || got.header.Get("Set-Cookie") != "" {
			t.Fatalf("got %+v, want %s", got, first)
		}
	}
	for n, name := range map[uint32]string{1: "one", 2: "two", 3: "three"} {
		if name == first {
			f.slot(n, nil, 0, 0, waiting)
		}
	}
	if got := do(c, r); got.header.Get("App") == first || got.status != 200 || got.header.Get("Set-Cookie") == "" {
		t.Errorf("got %+v after its slot is gone", got)
	}
}

// A client who gives up while he waits leaves nothing behind.
func TestGivesUpWaiting(t *testing.T) {
	f := start(t, DefaultLimits())
	f.say()
	c, base := f.clientOf("HTTP/2")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if got := do(c, request(ctx, "GET", base, "/", nil)); !errors.Is(got.err, context.DeadlineExceeded) {
		t.Errorf("got %+v", got)
	}
	s := f.table.lookup(address)
	testkit.Until(t, 5*time.Second, "an empty queue", func() bool {
		l, _ := s.load(nil)
		return l.Waiting == 0
	})
}
