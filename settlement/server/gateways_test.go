package server_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/services"
)

// follower is a gateway as a test plays it.
type follower struct {
	t      *testing.T
	stream *connect.BidiStreamForClientSimple[joulev1.FollowRequest, joulev1.FollowResponse]
	said   chan *joulev1.FollowResponse
	ended  chan error
}

func (f *fixture) follow(token string, hello *joulev1.GatewayHello) *follower {
	f.t.Helper()
	hc, err := client.HTTPClient(f.url, "")
	f.ok(err)
	ctx, cancel := context.WithCancel(f.t.Context())
	api := joulev1connect.NewGatewayServiceClient(hc, f.url)
	if token != "" {
		api = joulev1connect.NewGatewayServiceClient(hc, f.url, connect.WithInterceptors(bearer(token)))
	}
	g := &follower{t: f.t, said: make(chan *joulev1.FollowResponse, 1000), ended: make(chan error, 1)}
	g.stream, err = api.Follow(ctx)
	f.ok(err)
	f.t.Cleanup(cancel)
	_ = g.stream.Send(&joulev1.FollowRequest{Message: &joulev1.FollowRequest_Hello{Hello: hello}}) // a refusal comes with the answer
	go func() {
		for {
			m, err := g.stream.Receive()
			if err != nil {
				g.ended <- client.Rebuild(f.url, err)
				return
			}
			g.said <- m
		}
	}()
	return g
}

// bearer sends a token with a stream.
type bearer string

func (b bearer) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc { return next }
func (b bearer) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
func (b bearer) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		conn.RequestHeader().Set("Authorization", "Bearer "+string(b))
		return conn
	}
}

// await returns the first message that ok takes.
func (g *follower) await(what string, ok func(*joulev1.FollowResponse) bool) *joulev1.FollowResponse {
	g.t.Helper()
	late := time.After(time.Minute)
	for {
		select {
		case m := <-g.said:
			if ok(m) {
				return m
			}
		case err := <-g.ended:
			g.t.Fatalf("waiting for %s: the stream ended: %v", what, err)
		case <-late:
			g.t.Fatalf("no %s", what)
		}
	}
}

func helloOf(name string) *joulev1.GatewayHello {
	return &joulev1.GatewayHello{Domain: "run.example", Gateway: &joulev1.Gateway{Name: name, Address: name + ".example:443", PublicKey: bytes.Repeat([]byte(name[:1]), 32)}}
}

// serve makes a pool of one slot on two hosts that serves users.
func (f *fixture) serve() (one, two *member) { return f.serveWith(func(*nomad.Service) {}) }

func (f *fixture) serveWith(change func(*nomad.Service)) (one, two *member) {
	f.allocs.mu.Lock()
	f.allocs.services = map[string]*nomad.Service{}
	for alloc, host := range map[string]string{"p1": "h1", "p2": "h2"} {
		f.allocs.tasks[alloc] = &nomad.Task{Namespace: "acme", Job: "llm", Group: "serve", Name: "main", Host: host, MilliCores: 2000, MemoryMiB: 64, Slots: 1, Count: 2}
		f.allocs.services[alloc] = &nomad.Service{Namespace: "acme", Job: "llm", Group: "serve", Port: 80, Names: []string{"chat.example.com"}, MaxConcurrency: 4}
		change(f.allocs.services[alloc])
	}
	f.allocs.mu.Unlock()
	return f.play("h1", f.key, "p1"), f.play("h2", f.other, "p2")
}

// runs accepts a message which says that p runs its service's only slot.
func runs(p *member, epoch uint32) func(*joulev1.FollowResponse) bool {
	return func(m *joulev1.FollowResponse) bool {
		for _, s := range m.Services {
			if len(s.Slots) == 1 && s.Slots[0].LeaseId == p.lease && s.Slots[0].Epoch == epoch && s.Slots[0].State == joulev1.SlotState_SLOT_STATE_RUNNING {
				return true
			}
		}
		return false
	}
}

// A gateway hears of a service whole and of its slot's move, and hosts hear of the gateway.
func TestFollow(t *testing.T) {
	f := start(t)
	f.world()
	one, two := f.serve()
	g := f.follow("", helloOf("g1"))
	m := g.await("running slot", runs(one, 1))
	s := m.Services[0]
	if s.Address != "serve.llm.acme" || s.Customer != "acme" || s.MaxConcurrency != 4 || fmt.Sprint(s.Names) != "[chat.example.com]" || s.Slots[0].Host != "h1" ||
		!f.key.Public().(ed25519.PublicKey).Equal(ed25519.PublicKey(s.Slots[0].HostKey)) {
		t.Errorf("got %v", s)
	}

	time.Sleep(failover.Default().Guard.Watch)
	r, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Drill: true})
	f.ok(err)
	g.await("other holder", runs(two, r.Move.Epoch))

	two.fallSilent(true)
	g.await("word that it is late", func(m *joulev1.FollowResponse) bool {
		return len(m.Services) == 1 && len(m.Services[0].Slots) == 1 && m.Services[0].Slots[0].State == joulev1.SlotState_SLOT_STATE_LATE
	})
	two.fallSilent(false)

	f.ok(g.stream.Send(&joulev1.FollowRequest{Message: &joulev1.FollowRequest_Loads{Loads: &joulev1.GatewayLoads{
		Loads: []*joulev1.ServiceLoad{{Pool: s.Pool, InFlight: 3, Requests: 9, Slots: []*joulev1.SlotLoad{{LeaseId: one.lease, InFlight: 3}}}}}}}))
	for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		l, err := f.api.ListServices(t.Context(), &joulev1.ListServicesRequest{})
		f.ok(err)
		if len(l.Services) == 1 && l.Services[0].Load.InFlight == 3 && fmt.Sprint(l.Domains) == "[run.example]" {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v", l)
		}
	}
	for _, p := range []*member{one, two} {
		for deadline := time.Now().Add(10 * time.Second); p.gateways() != "g1.example:443"; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("the host of L%d heard of gateways %q", p.lease, p.gateways())
			}
		}
	}
}

// secondReader is the ledger for a second directory. The first one consumes the node's news.
type secondReader struct{ services.Ledger }

func (secondReader) PoolNews() <-chan struct{}             { return nil }
func (secondReader) ChangedPools() ([]ledger.PoolID, bool) { return nil, true }

// No timer is between the new holder's heartbeat and the gateway. The directory and the gateway's
// stream run in virtual time, which stands still while a goroutine waits for a connection.
func TestGatewayHearsOfAMoveAtOnce(t *testing.T) {
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}}
	var directory *services.Directory
	f.configure = func(cfg *server.Config) {
		directory = services.New(secondReader{f.node}, cfg.Witness, f.allocs, slog.New(slog.DiscardHandler))
		cfg.Services = directory
	}
	f.open()
	t.Cleanup(f.close)
	f.world()
	one, two := f.serve()

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	f.ok(err)
	var bubble sync.WaitGroup
	defer bubble.Wait()
	defer func() { _ = ln.Close() }()
	bubble.Go(func() {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) }) // lets pending timers fire
			go directory.Run(t.Context())
			web := &http.Server{Handler: f.srv.Handler(), Protocols: f.http.Protocols}
			defer func() { _ = web.Close() }()
			_ = web.Serve(ln) // until ln is closed
		})
	})
	f.url = "http://" + ln.Addr().String() // f.api keeps the first address
	g := f.follow("", helloOf("g1"))
	g.await("running slot", runs(one, 1))

	time.Sleep(failover.Default().Guard.Watch)
	r, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Drill: true})
	f.ok(err)
	g.await("other holder", runs(two, r.Move.Epoch))
}

func (p *member) gateways() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.heardOf
}

// Who may follow, and what a gateway may say.
func TestBadGateways(t *testing.T) {
	f := start(t)
	f.world()
	tokens := f.withTokens()
	good := helloOf("g1")
	f.follow(tokens["g1"], good).await("whole list", func(m *joulev1.FollowResponse) bool { return m.Whole })
	for name, tc := range map[string]struct {
		token string
		hello *joulev1.GatewayHello
		want  string
	}{
		"no token":       {"", good, "a token is needed"},
		"a customer":     {tokens["c1"], good, "not for customers"},
		"a supplier":     {tokens["s1"], good, "not for suppliers"},
		"no hello":       {tokens["g1"], nil, "want hello first"},
		"no address":     {tokens["g1"], &joulev1.GatewayHello{Gateway: &joulev1.Gateway{Name: "g", Address: "x", PublicKey: good.Gateway.PublicKey}}, "host:port"},
		"half a key":     {tokens["g1"], &joulev1.GatewayHello{Gateway: &joulev1.Gateway{Name: "g", Address: "x:1", PublicKey: []byte("x")}}, "want 32 bytes, got 1"},
		"no name":        {tokens["g1"], &joulev1.GatewayHello{Gateway: &joulev1.Gateway{Address: "x:1", PublicKey: good.Gateway.PublicKey}}, "gateway.name"},
		"an endless one": {tokens["g1"], &joulev1.GatewayHello{Domain: strings.Repeat("x", 300), Gateway: good.Gateway}, "at most 255 bytes"},
	} {
		select {
		case err := <-f.follow(tc.token, tc.hello).ended:
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%s: got %v, want %q", name, err, tc.want)
			}
		case <-time.After(5 * time.Second):
			t.Errorf("%s: the stream goes on", name)
		}
	}
}

// A new cluster may be waiting for a restore. Its empty list must not replace a gateway's services.
func TestNewClusterLeavesAGatewayItsServices(t *testing.T) {
	f := start(t)
	isWhole := func(m *joulev1.FollowResponse) bool { return m.Whole }
	hello := helloOf("running")
	hello.HasServices = true
	running := f.follow("", hello)
	f.follow("", helloOf("fresh")).await("whole list", isWhole)
	if m := running.await("sign of life", func(*joulev1.FollowResponse) bool { return true }); m.Whole {
		t.Error("a running gateway is told that there are no services")
	}
	f.world()
	running.await("whole list", isWhole)
}
