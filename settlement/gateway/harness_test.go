package gateway

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	running = joulev1.SlotState_SLOT_STATE_RUNNING
	late    = joulev1.SlotState_SLOT_STATE_LATE
	waiting = joulev1.SlotState_SLOT_STATE_WAITING
)

// address is the service's that tests use.
const address = "serve.llm.acme.run.example"

// fixture is a gateway with real tunnels, to which a test says what the servers would.
type fixture struct {
	t       testing.TB
	table   *Table
	handler *Handler
	streams *Streams
	tunnels *tunnel.Gateway
	key     ed25519.PrivateKey
	addr    string // for hosts
	server  *view
	users   *httptest.Server // HTTP/1.1 and, without TLS, HTTP/2
	secure  *httptest.Server // both with TLS

	mu      sync.Mutex
	service *joulev1.Service
}

func testService() *joulev1.Service {
	return &joulev1.Service{Pool: 1, Customer: "acme", Address: "serve.llm.acme", Names: []string{"chat.example.com"}, MaxConcurrency: 32}
}

func start(t testing.TB, limits Limits) *fixture {
	t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, key: key, service: testService()}
	if f.tunnels, err = tunnel.NewGateway(key, func(k ed25519.PublicKey) bool { return f.table.Known(k) }); err != nil {
		t.Fatal(err)
	}
	f.table = NewTable("run.example", limits, Hosts{f.tunnels})
	f.handler = NewHandler(limits, f.table, slog.New(slog.NewTextHandler(t.Output(), nil)))
	f.streams = NewStreams(t.Context(), f.handler, f.tunnels)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f.addr = ln.Addr().String()
	go func() { _ = f.tunnels.Serve(ln) }()
	serve := func() *httptest.Server {
		s := httptest.NewUnstartedServer(f.handler)
		s.Config = NewServer(limits, f.handler, slog.New(slog.DiscardHandler))
		return s
	}
	f.users, f.secure = serve(), serve()
	f.users.Start()
	f.secure.EnableHTTP2 = true
	f.secure.StartTLS()
	t.Cleanup(func() {
		f.users.CloseClientConnections()
		f.secure.CloseClientConnections()
		f.users.Close()
		f.secure.Close()
		_ = ln.Close()
		f.tunnels.Close()
	})
	f.server = f.table.addView()
	f.server.connected()
	return f
}

// host is one that runs tasks, as its relay would serve them.
type host struct {
	f      *fixture
	key    ed25519.PrivateKey
	uplink *tunnel.Uplink

	mu    sync.Mutex
	tasks map[uint64]task // by lease
	conns map[net.Conn]uint64
	hangs bool // it says nothing any more
}

type task struct {
	epoch uint32
	addr  string
}

func (h *host) public() ed25519.PublicKey { return h.key.Public().(ed25519.PublicKey) }

// host connects a host whose only task is served at addr.
func (f *fixture) host(lease uint64, epoch uint32, addr string) *host {
	f.t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		f.t.Fatal(err)
	}
	h := &host{f: f, key: key, tasks: map[uint64]task{lease: {epoch, addr}}, conns: map[net.Conn]uint64{}}
	f.mu.Lock()
	f.service.HostKeys = append(f.service.HostKeys, h.public())
	f.mu.Unlock()
	f.say()
	h.connect()
	return h
}

func (h *host) connect() {
	h.f.t.Helper()
	u, err := tunnel.Dial(h.f.t.Context(), h.f.addr, h.f.key.Public().(ed25519.PublicKey), h.key)
	if err != nil {
		h.f.t.Fatal(err)
	}
	h.uplink = u
	h.f.t.Cleanup(func() { _ = u.Close() })
	go func() {
		for {
			r, user, err := u.Accept()
			if err != nil {
				return
			}
			go h.serve(r, user)
		}
	}()
	testkit.Until(h.f.t, 5*time.Second, "the host's connection", func() bool { return h.f.tunnels.Connected(h.public()) })
}

func (h *host) serve(r tunnel.Request, user net.Conn) {
	h.mu.Lock()
	t := h.tasks[r.Lease]
	hangs := h.hangs
	h.mu.Unlock()
	switch {
	case hangs:
		return
	case t.epoch != r.Epoch:
		_ = r.Refuse(tunnel.NotHolder, "")
		return
	}
	c, err := net.Dial("tcp", t.addr)
	if err != nil {
		_ = r.Refuse(tunnel.NoListener, "")
		return
	}
	if r.Take() != nil {
		_, _ = c.Close(), user.Close()
		return
	}
	h.mu.Lock()
	h.conns[user] = r.Lease
	h.mu.Unlock()
	if r.Raw {
		tunnel.Splice(context.Background(), user, c, func(int, int) {})
	} else {
		tunnel.Join(user, c)
	}
	h.mu.Lock()
	delete(h.conns, user)
	h.mu.Unlock()
}

// slot says who holds a slot; a lease of 0: nobody does.
func (f *fixture) slot(n uint32, h *host, lease uint64, epoch uint32, state joulev1.SlotState) {
	f.mu.Lock()
	var next []*joulev1.ServiceSlot
	for _, s := range f.service.Slots {
		if s.Slot != n {
			next = append(next, s)
		}
	}
	if lease != 0 {
		next = append(next, &joulev1.ServiceSlot{Slot: n, LeaseId: lease, Epoch: epoch, HostKey: h.public(), State: state})
	}
	f.service.Slots = next
	f.mu.Unlock()
	f.say()
}

// rules changes the service.
func (f *fixture) rules(change func(*joulev1.Service)) {
	f.mu.Lock()
	change(f.service)
	f.mu.Unlock()
	f.say()
}

func (f *fixture) say() {
	f.mu.Lock()
	s := &joulev1.Service{Pool: 1, Customer: f.service.Customer, Address: f.service.Address, Names: f.service.Names, MaxConcurrency: f.service.MaxConcurrency,
		RetryAll: f.service.RetryAll, Affinity: f.service.Affinity, Slots: f.service.Slots, HostKeys: f.service.HostKeys,
		Members: f.service.Members, WaitMs: f.service.WaitMs, StartMs: f.service.StartMs, MaxWebsockets: f.service.MaxWebsockets, RetryNever: f.service.RetryNever,
		Namespace: f.service.Customer, Tcp: f.service.Tcp, Passthrough: f.service.Passthrough, Private: f.service.Private,
		RequireKey: f.service.RequireKey, Keys: f.service.Keys, KeysVersion: f.service.KeysVersion}
	f.mu.Unlock()
	f.server.apply(&joulev1.FollowResponse{Services: []*joulev1.Service{s}, Whole: true})
}

// app is a task that answers as fn does; its name is in the answer's header.
func (f *fixture) app(name string, fn http.HandlerFunc) string {
	f.t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("App", name)
		fn(w, r)
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	f.t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	return s.Listener.Addr().String()
}

// one is a gateway with one task.
func one(t *testing.T, fn http.HandlerFunc) *fixture {
	t.Helper()
	f := start(t, DefaultLimits())
	f.slot(1, f.host(7, 1, f.app("one", fn)), 7, 1, running)
	return f
}

// request makes one to the service.
func request(ctx context.Context, method, base, path string, body io.Reader) *http.Request {
	r, err := http.NewRequestWithContext(ctx, method, base+path, body)
	if err != nil {
		panic(err)
	}
	r.Host = address
	return r
}

type answered struct {
	status int
	header http.Header
	body   string
	err    error
}

func do(c *http.Client, r *http.Request) answered {
	resp, err := c.Do(r)
	if err != nil {
		return answered{err: err}
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	return answered{resp.StatusCode, resp.Header, string(b), err}
}

// clientOf speaks to the gateway in one version of HTTP.
func (f *fixture) clientOf(version string) (c *http.Client, base string) {
	tr := &http.Transport{Protocols: new(http.Protocols)}
	f.t.Cleanup(tr.CloseIdleConnections)
	base = f.secure.URL
	tr.TLSClientConfig = &tls.Config{RootCAs: f.secure.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	switch version {
	case "HTTP/1.1":
		tr.Protocols.SetHTTP1(true)
	case "HTTP/2":
		tr.Protocols.SetHTTP2(true)
	case "HTTP/2 without TLS":
		tr.Protocols.SetUnencryptedHTTP2(true)
		base = f.users.URL
	}
	return &http.Client{Transport: tr}, base
}

var errNever = errors.New("never")
