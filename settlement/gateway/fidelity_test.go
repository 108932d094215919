package gateway

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// The task sends each part of its answer only when the user has the one before.
func TestPartsArriveAsTheyAreSent(t *testing.T) {
	next := make(chan struct{}, 3)
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "3")
		for range 3 {
			_ = http.NewResponseController(w).Flush()
			select {
			case <-next:
			case <-r.Context().Done():
			}
			_, _ = io.WriteString(w, "x")
		}
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		c.Timeout = 20 * time.Second
		resp, err := c.Do(request(t.Context(), "GET", base, "/", nil))
		for i := 0; i < 3 && err == nil; i++ {
			next <- struct{}{}
			_, err = io.ReadFull(resp.Body, make([]byte, 1))
		}
		if err != nil {
			t.Fatalf("%s: %v", v, err)
		}
		_ = resp.Body.Close()
	}
}

func TestMediaTypeIsNeverGuessed(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		w.Header()["Content-Type"] = nil
		_, _ = io.WriteString(w, "<html>")
	})
	for _, v := range versions {
		c, base := f.clientOf(v)
		if got := do(c, request(t.Context(), "GET", base, "/", nil)); got.body != "<html>" || got.header["Content-Type"] != nil {
			t.Errorf("%s: got %+v", v, got)
		}
	}
}

func TestOwnErrorsHaveTheCallersMediaType(t *testing.T) {
	f := start(t, DefaultLimits())
	f.server.apply(whole())
	c, base := f.clientOf("HTTP/2")
	for _, mediaType := range []string{"application/grpc", "application/grpc-web+json", "application/grpc-web-text"} {
		r := request(t.Context(), "POST", base, "/", nil)
		r.Header.Set("Content-Type", mediaType)
		if got := do(c, r); got.status != 200 || got.header.Get("Content-Type") != mediaType || got.header.Get("Grpc-Status") != "12" {
			t.Errorf("%s: got %+v", mediaType, got)
		}
	}
}

func TestWhichUpgradesTheTaskIsOffered(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Header["Connection"], r.Header["Upgrade"], r.Header["Http2-Settings"])
	})
	c, base := f.clientOf("HTTP/1.1")
	for offer, want := range map[string]string{"h2c": "[] [] []", "H2C, HTTP/2.0, TLS/1.2": "[] [] []", "h2c, websocket": "[Upgrade] [websocket] []", "tcp": "[Upgrade] [tcp] []"} {
		r := request(t.Context(), "GET", base, "/", nil)
		r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {offer}, "Http2-Settings": {"AAMAAABk"}}
		if got := do(c, r); got.body != want {
			t.Errorf("%s: got %+v, want %s", offer, got, want)
		}
	}
}

func TestTaskGetsTheUsersTrailers(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprint(w, string(b), r.Trailer)
	})
	const want = "xmap[Checksum:[1]]"
	for _, v := range versions {
		for _, mediaType := range []string{"text/plain", mediaGRPC} {
			c, base := f.clientOf(v)
			r := request(t.Context(), "POST", base, "/", strings.NewReader("x"))
			if v != "HTTP/2" { // which may have both a length and trailers
				r.ContentLength = -1
			}
			r.Header.Set("Content-Type", mediaType)
			r.Trailer = http.Header{"Checksum": {"1"}, "X-Real-Ip": {"192.0.2.1"}}
			if got := do(c, r); got.body != want {
				t.Errorf("%s, %s: got %+v", v, mediaType, got)
			}
		}
	}
	got, err := f.raw("POST / HTTP/1.1\r\nHost: "+address+"\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nChecksum: 1\r\n\r\n", 20*time.Second)
	if !strings.HasSuffix(got, want) {
		t.Errorf("a trailer that wasn't announced: got %q, %v", got, err)
	}
}

// haltingConn delivers nothing while halt is locked, like a program that waits for a pipe.
type haltingConn struct {
	net.Conn
	halt *sync.RWMutex
}

func (c haltingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.halt.RLock()
	defer c.halt.RUnlock()
	return n, err
}

// A client may stand still in the middle of an upload and a download, without answering pings.
func TestHaltedClientGoesOn(t *testing.T) {
	if testing.Short() {
		t.Skip("takes too long for -short")
	}
	t.Parallel()
	const size = 16 << 20
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		_, _ = w.Write(make([]byte, size))
		_, _ = io.Copy(w, r.Body)
	})
	var clients sync.WaitGroup
	for _, v := range versions {
		c, base := f.clientOf(v)
		var halt sync.RWMutex
		c.Transport.(*http.Transport).DialContext = func(_ context.Context, network, addr string) (net.Conn, error) {
			conn, err := net.Dial(network, addr)
			return haltingConn{conn, &halt}, err
		}
		body, w := io.Pipe()
		resp, err := c.Do(request(t.Context(), "POST", base, "/", body))
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() {
			halt.Lock()
			time.Sleep(35 * time.Second)
			halt.Unlock()
			_, _ = io.WriteString(w, "x")
			_ = w.Close()
			if n, err := io.Copy(io.Discard, resp.Body); n != size+1 || err != nil {
				t.Errorf("%s: got %d bytes and %v", v, n, err)
			}
		})
	}
	clients.Wait()
}
