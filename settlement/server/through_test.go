package server_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/tunnel"
	"github.com/joulecloud/joule/settlement/witness"
)

// relay connects a host to a gateway, and its task to the users who come by it, as long as
// it runs under the epoch that they ask for.
func (p *member) relay(t *testing.T, addr string, gate ed25519.PublicKey, key ed25519.PrivateKey, app string) {
	t.Helper()
	var u *tunnel.Uplink
	var err error
	testkit.Eventually(t, 10*time.Second, "the gateway to hear of the service", func() error {
		u, err = tunnel.Dial(t.Context(), addr, gate, key)
		return err
	})
	t.Cleanup(func() { _ = u.Close() })
	go func() {
		for {
			r, user, err := u.Accept()
			if err != nil {
				return
			}
			go func() {
				p.mu.Lock()
				runs, silent := p.lease == r.Lease && p.m.Epoch == r.Epoch, p.silent
				p.mu.Unlock()
				if silent {
					return // nothing of such a host is heard
				}
				if !runs {
					_ = r.Refuse(tunnel.NotHolder, "")
					return
				}
				task, err := net.Dial("tcp", app)
				if err != nil || r.Take() != nil {
					_ = user.Close()
					return
				}
				tunnel.Join(user, task)
			}()
		}
	}()
}

// Users of a service don't notice that its slot moves, on request or when its holder falls
// silent: through a real server, gateway and tunnels.
func TestUsersThroughFailovers(t *testing.T) {
	testkit.Slow(t)
	began := time.Now()
	f := start(t)
	f.world()
	one, two := f.serve()
	public, key, err := ed25519.GenerateKey(nil)
	f.ok(err)
	var table *gateway.Table
	tunnels, err := tunnel.NewGateway(key, func(k ed25519.PublicKey) bool { return table.Known(k) })
	f.ok(err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	f.ok(err)
	go func() { _ = tunnels.Serve(ln) }()
	t.Cleanup(func() { _ = ln.Close(); tunnels.Close() })
	limits, log := gateway.DefaultLimits(), slog.New(slog.DiscardHandler)
	table = gateway.NewTable("run.example", limits, gateway.Hosts{Gateway: tunnels})
	users := httptest.NewUnstartedServer(nil)
	users.Config = gateway.NewServer(limits, gateway.NewHandler(limits, table, log), log)
	users.Start()
	t.Cleanup(users.Close)
	api, err := client.DialGateway(f.url, "")
	f.ok(err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait() })
	hello := helloOf("g1")
	hello.Gateway.Address, hello.Gateway.PublicKey = ln.Addr().String(), public
	follower := &gateway.Follower{Server: f.url, API: api, Hello: hello, Table: table, Log: log}
	wg.Go(func() { follower.Run(ctx) })

	for _, h := range []struct {
		p    *member
		key  ed25519.PrivateKey
		name string
	}{{one, f.key, "one"}, {two, f.other, "two"}} {
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			_, _ = io.WriteString(w, h.name)
		}))
		t.Cleanup(app.Close)
		h.p.relay(t, ln.Addr().String(), public, h.key, app.Listener.Addr().String())
	}

	var mu sync.Mutex
	answers := map[string]int{}
	stop := make(chan struct{})
	var load sync.WaitGroup
	for range 4 {
		load.Go(func() {
			c := &http.Client{Transport: &http.Transport{}}
			defer c.CloseIdleConnections()
			for {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				r, _ := http.NewRequest("POST", users.URL, strings.NewReader("x"))
				r.Host = "chat.example.com"
				r.Header.Set("Idempotency-Key", "k")
				what := ""
				if resp, err := c.Do(r); err != nil {
					what = err.Error()
				} else {
					b, _ := io.ReadAll(resp.Body)
					_ = resp.Body.Close()
					what = string(b)
				}
				mu.Lock()
				answers[what]++
				mu.Unlock()
			}
		})
	}
	stopLoad := sync.OnceFunc(func() {
		close(stop)
		load.Wait()
	})
	defer stopLoad()
	count := func(name string) int {
		mu.Lock()
		defer mu.Unlock()
		return answers[name]
	}
	awaitAnswersOf := func(name string) {
		t.Helper()
		before := count(name)
		testkit.Until(t, time.Minute, "20 answers from "+name, func() bool { return count(name) >= before+20 })
	}
	time.Sleep(failover.Default().Guard.Watch)
	for _, next := range []string{"two", "one", "two"} {
		_, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Drill: true})
		f.ok(err)
		awaitAnswersOf(next)
	}
	time.Sleep(time.Until(began.Add(witness.TermMax))) // before, a silent host may be within a term of an earlier server
	two.fallSilent(true)                               // it has the slot now
	awaitAnswersOf("one")
	stopLoad()
	if len(answers) != 2 || answers["one"] == 0 || answers["two"] == 0 {
		t.Errorf("got answers %v, want of one and two alone", answers)
	}
	l, err := f.api.ListServices(t.Context(), &joulev1.ListServicesRequest{})
	f.ok(err)
	if got := l.Services[0].Load; got.Requests == 0 || got.OutBytes == 0 || fmt.Sprint(l.Domains) != "[run.example]" {
		t.Errorf("the server knows of %v", l)
	}

	// Cut off from all servers the gateway goes on with what it last knew.
	f.close()
	for table.ConnectedServers() > 0 {
		time.Sleep(time.Millisecond)
	}
	r, err := http.NewRequest("GET", users.URL, nil)
	f.ok(err)
	r.Host = "serve.llm.acme.run.example"
	resp, err := users.Client().Do(r)
	f.ok(err)
	defer func() { _ = resp.Body.Close() }()
	if b, _ := io.ReadAll(resp.Body); string(b) != "one" {
		t.Errorf("without servers: got %d %s", resp.StatusCode, b)
	}
}
