package gateway

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

func listenLocal(t testing.TB) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

// startTCP returns a gateway with a TCP service whose holder listens at task, and the port of serve.
func startTCP(t *testing.T, task string, serve func(*Streams, net.Listener, Certificates) error) (f *fixture, port string) {
	t.Helper()
	f = start(t, DefaultLimits())
	f.rules(func(s *joulev1.Service) { s.Tcp = true })
	f.slot(1, f.host(1, 1, task), 1, 1, running)
	ln := listenLocal(t)
	go func() {
		_ = serve(f.streams, ln, func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &f.secure.TLS.Certificates[0], nil })
	}()
	_, port, _ = net.SplitHostPort(ln.Addr().String())
	return f, port
}

// greeter is a task that speaks first, and returns what it got once its client has ended that.
func greeter(t *testing.T, name string) string {
	t.Helper()
	ln := listenLocal(t)
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go func() {
				_, _ = io.WriteString(c, name)
				got, _ := io.ReadAll(c)
				_, _ = c.Write(got)
				_ = c.Close()
			}()
		}
	}()
	return ln.Addr().String()
}

func dialByName(t *testing.T, port, name string) *tls.Conn {
	t.Helper()
	c, err := tls.Dial("tcp", "127.0.0.1:"+port, &tls.Config{ServerName: name, InsecureSkipVerify: true})
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func wantRead(t *testing.T, c net.Conn, want string) {
	t.Helper()
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c, got); string(got) != want {
		t.Fatalf("got %.200q, %v, want %.200q", got[:n], err, want)
	}
}

func TestTCPFollowsTheSlot(t *testing.T) {
	f, port := startTCP(t, greeter(t, "one"), (*Streams).ServeTCP)
	old := dialByName(t, port, address)
	wantRead(t, old, "one")
	f.slot(1, nil, 0, 0, waiting)
	if _, err := io.ReadAll(old); err == nil || !strings.Contains(err.Error(), "reset") {
		t.Errorf("a connection to the old holder: got %v, want a reset", err)
	}

	early := dialByName(t, port, strings.ToUpper(address))
	f.slot(1, f.host(2, 2, greeter(t, "two")), 2, 2, running)
	wantRead(t, early, "two")
	sent := strings.Repeat("0123456789", 300_000)
	_, err := io.WriteString(early, sent)
	testkit.NoError(t, errors.Join(err, early.CloseWrite()))
	if got, err := io.ReadAll(early); err != nil || string(got) != sent {
		t.Errorf("after a half-close: got %d of %d bytes, %v", len(got), len(sent), err)
	}
}

func TestTCPRefusalsSayWhy(t *testing.T) {
	f, port := startTCP(t, greeter(t, "one"), (*Streams).ServeTCP)
	refused := func(name, why string) {
		t.Helper()
		c := dialByName(t, port, name)
		_, _ = io.WriteString(c, "hello")
		wantRead(t, c, "joule gateway: "+why)
	}
	w := httptest.NewRecorder()
	if f.handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, http.NoBody)); !strings.Contains(w.Body.String(), "is a TCP service") {
		t.Errorf("by HTTP: got %d %s", w.Code, w.Body)
	}
	refused("", "the client has sent no TLS server name")
	refused("serve.llm.internal", "no service is called")
	f.rules(func(s *joulev1.Service) { s.MaxWebsockets, s.WaitMs = 1, 50 })
	wantRead(t, dialByName(t, port, address), "one")
	refused(address, errWait.Error())
	f.rules(func(s *joulev1.Service) { s.Tcp = false })
	refused(address, `"`+address+`" is an HTTP service`)
	f.rules(func(s *joulev1.Service) { s.Tcp, s.Private = true, true })
	refused(address, "no service is called")
}

func TestW10_PrivateNamesStayWithTheirCustomer(t *testing.T) {
	f, _ := startTCP(t, greeter(t, "one"), (*Streams).ServeTCP)
	f.rules(func(s *joulev1.Service) { s.Private = true })
	ours, theirs := f.host(0, 0, ""), f.host(0, 0, "")
	f.server.apply(&joulev1.FollowResponse{CallersGone: []uint64{9}, Callers: []*joulev1.PrivateCaller{
		{LeaseId: 7, HostKey: ours.public(), Namespace: "acme", Name: "shop.web"},
		{LeaseId: 8, HostKey: theirs.public(), Namespace: "rival", Name: "shop.web"},
		{LeaseId: 9, HostKey: ours.public(), Namespace: "acme", Name: "shop.web"},
	}})
	f.server.lost() // the gateway goes on with what it knows
	c, err := ours.uplink.Call(t.Context(), 7, "serve.llm.internal")
	testkit.NoError(t, err)
	wantRead(t, c, "one")
	if got := f.table.Loads()[0].Callers; len(got) != 1 || got[0].Name != "shop.web" || got[0].OutBytes != 3 {
		t.Errorf("got the callers %v", got)
	}
	var calls sync.WaitGroup
	for what, c := range map[string]struct {
		from  *host
		lease uint64
		name  string
		want  tunnel.Reason
	}{
		"another customer":     {theirs, 8, "serve.llm.internal", tunnel.NoService},
		"with a namespace":     {theirs, 8, "serve.llm.acme.internal", tunnel.NoService},
		"another host's lease": {theirs, 7, "serve.llm.internal", tunnel.NotAllowed},
		"an ended lease":       {ours, 9, "serve.llm.internal", tunnel.NotAllowed},
		"no service":           {ours, 7, "db.llm.internal", tunnel.NoService},
		"no name":              {ours, 7, "", tunnel.BadHeader},
	} {
		calls.Go(func() {
			var refused *tunnel.Refused
			if _, err := c.from.uplink.Call(t.Context(), c.lease, c.name); !errors.As(err, &refused) || refused.Reason != c.want {
				t.Errorf("%s: got %v, want %v", what, err, c.want)
			}
		})
	}
	calls.Wait()
}

// What clients and tasks send first, cut and changed at random, causes no panic.
func TestDamagedHandshakes(t *testing.T) {
	f, _ := startTCP(t, greeter(t, "one"), (*Streams).ServeTCP)
	rng := rand.New(rand.NewPCG(1, 2))
	key := "R\x00\x00\x00\x08\x00\x00\x00\x00K\x00\x00\x00\x0cpid.key.Z"
	seeds := []string{key, "\x00\x00\x00\x08\x04\xd2\x16\x30\x00\x00\x00\x08\x04\xd2\x16\x2f\x16\x03\x01\x00\x01x", "\x00\x00\x00\x10\x04\xd2\x16\x2epid.key.",
		strings.Repeat("\x08", mysqlLoginHead) + "user\x00\x02pwdb\x00", "\x30\x00\x00\x00" + string(mysqlGreeting())}
	idle, _ := net.Pipe()
	for range 5000 {
		b := []byte(seeds[rng.IntN(len(seeds))])
		b[rng.IntN(len(b))] = byte(rng.IntN(256))
		b = b[:len(b)-rng.IntN(2)*rng.IntN(len(b))]
		conn := func() net.Conn { return readOnlyConn{idle, bytes.NewReader(b)} }
		login, _ := parseMySQLLogin(b)
		_, _ = login.begin(&mysqlConn{Conn: conn()})
		(&keyWatcher{found: func(string) {}}).search(b)
		if f.streams.serveTCP(conn(), &tls.Config{}) == nil || f.streams.serveMySQL(&mysqlConn{Conn: conn()}, &tls.Config{}) == nil {
			t.Fatalf("%q was let in", b)
		}
	}
	for cut := range len(key) {
		got := ""
		w := &keyWatcher{found: func(k string) { got = k }}
		if over := w.search([]byte(key[:cut])) || w.search([]byte(key[cut:])); !over || got != "pid.key." {
			t.Errorf("cut at %d: got the key %q", cut, got)
		}
	}
}
