package gateway

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// tripwire panics once, at the place that it names.
type tripwire struct {
	place   string
	tripped atomic.Bool
}

func (w *tripwire) pass(place string) {
	if place == w.place && !w.tripped.Swap(true) {
		panic("planted in " + place)
	}
}

type (
	wiredTunnels struct {
		Tunnels
		*tripwire
	}
	wiredConn struct {
		net.Conn
		*tripwire
	}
	wiredBody struct {
		io.Reader
		*tripwire
	}
	wiredWriter struct {
		*httptest.ResponseRecorder
		*tripwire
	}
	wiredResolver struct{ *tripwire }
)

func (w wiredTunnels) Open(ctx context.Context, host ed25519.PublicKey, lease uint64, epoch uint32) (net.Conn, error) {
	w.pass("dial")
	c, err := w.Tunnels.Open(ctx, host, lease, epoch)
	return wiredConn{c, w.tripwire}, err
}

func (w wiredConn) Read(b []byte) (int, error)  { w.pass("read"); return w.Conn.Read(b) }
func (w wiredConn) Write(b []byte) (int, error) { w.pass("write"); return w.Conn.Write(b) }
func (w wiredBody) Read(b []byte) (int, error)  { w.pass("upload"); return w.Reader.Read(b) }
func (w wiredWriter) Flush()                    { w.pass("flush") }
func (w wiredWriter) WriteHeader(status int)    { w.pass(http.StatusText(status)) }

func (w wiredResolver) LookupCNAME(context.Context, string) (string, error) {
	w.pass("CNAME")
	return address, nil
}

func (w wiredResolver) LookupTXT(context.Context, string) ([]string, error) {
	w.pass("TXT")
	return []string{address}, nil
}

// A panic in any goroutine of a request is logged and counted, and leaves the task free.
func TestPlantedPanicsAreContained(t *testing.T) {
	for _, place := range []string{"CNAME", "TXT", "dial", "read", "write", "upload", "Early Hints", "OK", "flush"} {
		wire := &tripwire{place: place}
		f := start(t, DefaultLimits())
		f.service.MaxConcurrency = 1
		f.table.tunnels = wiredTunnels{f.table.tunnels, wire}
		f.table.RequireDNSProof(wiredResolver{wire})
		var log bytes.Buffer
		h := NewHandler(DefaultLimits(), f.table, slog.New(slog.NewTextHandler(&log, nil)))
		f.slot(1, f.host(7, 1, f.app("one", func(w http.ResponseWriter, r *http.Request) {
			b, _ := io.ReadAll(r.Body)
			w.WriteHeader(http.StatusEarlyHints)
			_ = http.NewResponseController(w).Flush()
			_, _ = w.Write(b)
		})), 7, 1, running)
		post := func() string {
			defer func() {
				if v := recover(); v != nil && v != http.ErrAbortHandler {
					t.Errorf("%s: the server gets %v", place, v)
				}
			}()
			w := wiredWriter{httptest.NewRecorder(), wire}
			h.ServeHTTP(w, httptest.NewRequest("POST", "http://chat.example.com/", wiredBody{strings.NewReader("hello"), wire}))
			return w.Body.String()
		}
		post()
		if got := post(); got != "hello" || h.Panics() != 1 || !strings.Contains(log.String(), "planted in "+place) {
			t.Errorf("%s: the next request got %q, after %d panics and the log %q", place, got, h.Panics(), &log)
		}
	}
}

// An answer may end while the gateway waits for more of the upload.
func TestHandlerEndsBeforeItsUpload(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = r.Body.Read(make([]byte, 1))
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		for range 10 {
			rest, w := io.Pipe()
			r := request(t.Context(), "POST", base, "/", rest)
			r.ContentLength = 8 << 20
			go func() { _, _ = w.Write(make([]byte, 10_000)) }()
			if got := do(c, r); got.status != http.StatusRequestEntityTooLarge {
				t.Errorf("%s: got %+v", v, got)
			}
			time.Sleep(5 * time.Millisecond)
			_ = w.Close()
		}
	}
	if n := f.handler.Panics(); n != 0 {
		t.Errorf("got %d panics", n)
	}
}
