package nomadstate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/nomad"
)

const agentConfig = `
data_dir             = "%s/data"
bind_addr            = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
ports {
  http = %s
  rpc  = %s
  serf = %s
}
server {
  enabled          = true
  bootstrap_expect = 1
  heartbeat_grace  = "1h"
}
acl {
  enabled = true
}
consul {
  auto_advertise   = false
  server_auto_join = false
}
`

// cluster is a real Nomad server with ACLs, and a mirror that reaches it through a link which can break.
type cluster struct {
	*testing.T
	direct *nomad.Client
	api    *api.Client
	rpc    string
	link   link
	mirror *Mirror
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) eventually(what string, check func() error) {
	c.Helper()
	deadline := time.Now().Add(90 * time.Second)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			c.Fatalf("no %s: %v", what, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func startCluster(t *testing.T) *cluster {
	if testing.Short() {
		t.Skip("starts Nomad")
	}
	t.Parallel()
	c := &cluster{T: t}
	address := c.startNomad()
	anonymous, err := api.NewClient(&api.Config{Address: address})
	must(t, err)
	var token *api.ACLToken
	c.eventually("management token", func() error {
		token, _, err = anonymous.ACLTokens().Bootstrap(nil)
		return err
	})
	c.direct, err = nomad.NewClient(address, token.SecretID)
	must(t, err)
	c.api = c.direct.API()
	c.eventually("keyring", func() error {
		keys, _, err := c.api.Keyring().List(nil)
		if err == nil && len(keys) == 0 {
			return errors.New("it is empty")
		}
		return err
	})

	target, err := url.Parse(address)
	must(t, err)
	c.link.proxy = httputil.NewSingleHostReverseProxy(target)
	c.link.proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	server := httptest.NewServer(&c.link)
	t.Cleanup(server.Close)
	linked, err := nomad.NewClient(server.URL, token.SecretID)
	must(t, err)
	c.mirror = New(linked, slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	running.Go(func() { c.mirror.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return c
}

func (c *cluster) startNomad() (address string) {
	program, err := exec.LookPath("nomad")
	if err != nil {
		program, _ = filepath.Abs("../../../build/bin/nomad")
	}
	if _, err := os.Stat(program); err != nil {
		c.Skip("needs Nomad: make tools")
	}
	var ports [3]string
	for i := range ports {
		addr, err := loopback.Reserve()
		must(c.T, err)
		_, ports[i], _ = strings.Cut(addr, ":")
	}
	dir := c.TempDir()
	must(c.T, os.WriteFile(dir+"/agent.hcl", fmt.Appendf(nil, agentConfig, dir, ports[0], ports[1], ports[2]), 0o600))
	agent := exec.CommandContext(c.Context(), program, "agent", "-config", "agent.hcl")
	agent.Dir, agent.Env = dir, []string{"TMPDIR=" + dir}
	agent.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(c.T, agent.Start())
	c.Cleanup(func() { _ = agent.Wait() })
	c.rpc = "127.0.0.1:" + ports[1]
	return "http://127.0.0.1:" + ports[0]
}

type object = map[string]any

// call makes one call of Nomad's RPC protocol, as a client does.
func (c *cluster) call(method string, request object) {
	c.Helper()
	conn, err := net.Dial("tcp", c.rpc)
	must(c.T, err)
	defer func() { _ = conn.Close() }()
	const modeCalls = 1
	_, err = conn.Write([]byte{modeCalls})
	must(c.T, err)
	handle := &codec.MsgpackHandle{}
	request["Region"] = "global"
	encoder := codec.NewEncoder(conn, handle)
	must(c.T, encoder.Encode(object{"ServiceMethod": method}))
	must(c.T, encoder.Encode(request))
	var header struct{ Error string }
	must(c.T, codec.NewDecoder(conn, handle).Decode(&header))
	if header.Error != "" {
		c.Fatalf("%s: %s", method, header.Error)
	}
}

// The states of a link's event stream.
const (
	streamWorks   = iota
	streamRefused // as with enable_event_broker = false
	streamFrozen  // as on a Nomad server that is cut off from its leader
)

// link is the way from the mirror to Nomad.
type link struct {
	proxy        *httputil.ReverseProxy
	refusesLists atomic.Bool

	mu     sync.Mutex
	stream int
	cut    context.CancelFunc // ends the open stream
}

// setStream changes the stream's state. Except for freezing it, that ends the open stream.
func (l *link) setStream(state int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stream = state
	if state != streamFrozen && l.cut != nil {
		l.cut()
	}
}

func (l *link) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/v1/event/stream" {
		if l.refusesLists.Load() && !r.URL.Query().Has("per_page") {
			http.Error(w, "no lists", http.StatusInternalServerError)
			return
		}
		l.proxy.ServeHTTP(w, r)
		return
	}
	ctx, cut := context.WithCancel(r.Context())
	defer cut()
	l.mu.Lock()
	l.cut = cut
	refused := l.stream == streamRefused
	l.mu.Unlock()
	if refused {
		http.Error(w, "EventBroker not configured", http.StatusInternalServerError)
		return
	}
	l.proxy.ServeHTTP(&freezer{w, l, ctx.Done()}, r.WithContext(ctx))
}

// freezer holds a stream's data back for as long as the stream is frozen.
type freezer struct {
	http.ResponseWriter
	link *link
	cut  <-chan struct{}
}

func (f *freezer) Unwrap() http.ResponseWriter { return f.ResponseWriter }

func (f *freezer) Write(b []byte) (int, error) {
	f.link.mu.Lock()
	frozen := f.link.stream == streamFrozen
	f.link.mu.Unlock()
	if frozen {
		<-f.cut
		return 0, context.Canceled
	}
	return f.ResponseWriter.Write(b)
}

// awaitStream waits until the mirror follows a stream, and has listed all tables since.
func (c *cluster) awaitStream() {
	c.eventually("stream", func() error {
		if c.mirror.NextAllocationChange("none") == nil {
			return errors.New("none is open")
		}
		return c.mirror.Sync(c.Context())
	})
}
