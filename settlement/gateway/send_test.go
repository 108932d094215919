package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
)

// withSocketTask returns a gateway whose only task is serve, which gets each connection.
func withSocketTask(t *testing.T, serve func(net.Conn, *bufio.Reader)) *fixture {
	t.Helper()
	ln := listenLocal(t)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() { serve(c, bufio.NewReader(c)); _ = c.Close() }()
		}
	}()
	f := start(t, DefaultLimits())
	f.slot(1, f.host(7, 1, ln.Addr().String()), 7, 1, running)
	return f
}

// W4: the task closes each idle connection just as the next request arrives. Every request is
// answered all the same, and none is carried out twice.
func TestTaskClosesAsRequestArrives(t *testing.T) {
	var carriedOut atomic.Int64
	f := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if carriedOut.Add(1); r.URL.Path != "/dies" {
			_, _ = io.WriteString(c, "HTTP/1.1 204 No Content\r\n\r\n")
			_, _ = in.Peek(1)
		}
	})
	c, base := f.clientOf("HTTP/1.1")
	for _, tc := range []struct {
		method, path, key string
		size, want        int
	}{
		{"GET", "/", "", 0, 204}, {"DELETE", "/", "", 0, 204}, {"POST", "/", "", 2, 204}, {"PUT", "/", "", 1 << 20, 204},
		{"POST", "/", "k", 2, 204}, {"POST", "/", "k", 1 << 20, 204}, {"POST", "/dies", "", 2, 502},
	} {
		do(c, request(t.Context(), "GET", base, "/", nil)) // leaves an idle connection
		carriedOut.Store(0)
		r := request(t.Context(), tc.method, base, tc.path, bytes.NewReader(make([]byte, tc.size)))
		r.Header.Set("Idempotency-Key", tc.key)
		if got := do(c, r); got.status != tc.want || got.header.Get("Joule-Tries") != "1" || carriedOut.Load() != 1 {
			t.Errorf("%+v: got %+v, carried out %d times", tc, got, carriedOut.Load())
		}
	}
}

// W4: a gRPC call is sent again only if the task has declared that it did nothing with it.
func TestUnprocessedStreamIsSentAgain(t *testing.T) {
	for name, tc := range map[string]struct {
		end  func(*http2.Framer) error
		want string
	}{
		"GOAWAY before it": {func(f *http2.Framer) error { return f.WriteGoAway(0, http2.ErrCodeNo, nil) }, ""},
		"GOAWAY after it":  {func(f *http2.Framer) error { return f.WriteGoAway(1, http2.ErrCodeNo, nil) }, "not-repeated"},
		"REFUSED_STREAM":   {func(f *http2.Framer) error { return f.WriteRSTStream(1, http2.ErrCodeRefusedStream) }, ""},
		"PROTOCOL_ERROR":   {func(f *http2.Framer) error { return f.WriteRSTStream(1, http2.ErrCodeProtocol) }, "not-repeated"},
	} {
		var calls atomic.Int64
		f := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
			_, _ = in.Discard(len(http2.ClientPreface))
			frames := http2.NewFramer(c, in)
			_ = frames.WriteSettings()
			for frame, err := frames.ReadFrame(); err == nil; frame, err = frames.ReadFrame() {
				switch data, ok := frame.(*http2.DataFrame); {
				case !ok || !data.StreamEnded():
				case calls.Add(1) > 1:
					const status200 = 0x88 // in HPACK's static table
					_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: data.StreamID, BlockFragment: []byte{status200}, EndHeaders: true, EndStream: true})
				case tc.end(frames) != nil || tc.want != "":
					return
				}
			}
		})
		c, base := f.clientOf("HTTP/2")
		r := request(t.Context(), "POST", base, "/", strings.NewReader("call"))
		r.Header.Set("Content-Type", mediaGRPC)
		if got := do(c, r); got.err != nil || got.header.Get("Joule-Error") != tc.want {
			t.Errorf("%s: got %+v, want the error %q", name, got, tc.want)
		}
	}
}

// A task that refuses an upload and closes without reading it resets its connection. The user
// still gets the refusal.
func TestRefusalSurvivesTheReset(t *testing.T) {
	f := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
		_, _ = http.ReadRequest(in)
		_, _ = in.Discard(10_000)
		_, _ = io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno")
	})
	body := make([]byte, 8<<20)
	for _, v := range versions {
		c, base := f.clientOf(v)
		for range 30 {
			if got := do(c, request(t.Context(), "POST", base, "/", bytes.NewReader(body))); got.status != 413 || got.body != "no" {
				t.Fatalf("%s: got %+v", v, got)
			}
		}
	}
}

// Streams of Connect and gRPC-Web get HTTP/2 from tasks that speak it, and work with the others.
func TestVersionSpokenToTask(t *testing.T) {
	both := one(t, func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Spoken", r.Proto) })
	old := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
		if r, err := http.ReadRequest(in); err == nil {
			_, _ = fmt.Fprintf(c, "HTTP/1.0 204 No Content\r\nSpoken: %s\r\n\r\n", r.Proto)
		}
	})
	for i, tc := range []struct {
		f         *fixture
		mediaType string
		length    int64
		want      string
	}{
		{both, "Application/GRPC+proto", 1, "HTTP/2.0"}, {both, "application/grpc-web+proto", 1, "HTTP/1.1"}, {both, "application/grpcish", -1, "HTTP/1.1"},
		{both, "application/grpc-web", -1, "HTTP/2.0"}, {both, "application/connect+json; charset=utf-8", -1, "HTTP/2.0"},
		{old, "application/grpc-web-text", 1, "HTTP/1.1"}, {old, "application/grpc-web", -1, "HTTP/1.1"}, {old, "application/connect+proto", -1, "HTTP/1.1"},
	} {
		c, base := tc.f.clientOf("HTTP/2")
		r := request(t.Context(), "POST", base, "/", strings.NewReader("x"))
		r.ContentLength = tc.length
		r.Header.Set("Content-Type", tc.mediaType)
		if got := do(c, r); got.header.Get("Spoken") != tc.want {
			t.Errorf("%d, %s: got %+v, want %s", i, tc.mediaType, got, tc.want)
		}
	}
}

// A task that speaks only HTTP/2 answers from the first call on.
func TestTaskWithoutHTTP1(t *testing.T) {
	app := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Proto) }))
	app.Config.Protocols = new(http.Protocols)
	app.Config.Protocols.SetUnencryptedHTTP2(true)
	app.Start()
	t.Cleanup(app.Close)
	for _, h := range []http.Header{{"Content-Type": {mediaGRPCWeb}}, {"Connect-Protocol-Version": {"1"}}} {
		f := start(t, DefaultLimits())
		f.slot(1, f.host(7, 1, app.Listener.Addr().String()), 7, 1, running)
		c, base := f.clientOf("HTTP/1.1")
		r := request(t.Context(), "POST", base, "/", strings.NewReader("x"))
		r.Header = h
		if got := do(c, r); got.body != "HTTP/2.0" {
			t.Errorf("%v: got %+v", h, got)
		}
	}
}
