package nomadstate

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/nomad"
)

// cluster is a real Nomad server with ACLs, and a mirror that reaches it through a link which can break.
type cluster struct {
	*testing.T
	direct *nomad.Client
	api    *api.Client
	rpc    string
	link   link
	mirror *Mirror
}

func startCluster(t *testing.T) *cluster {
	agent := nomadtest.New(t)
	t.Parallel()
	agent.Start("")
	_, token := agent.Bootstrap()
	direct, err := nomad.NewClient(agent.URL, token)
	testkit.NoError(t, err)
	c := &cluster{T: t, direct: direct, api: direct.API(), rpc: agent.RPC}

	target, err := url.Parse(agent.URL)
	testkit.NoError(t, err)
	c.link.proxy = httputil.NewSingleHostReverseProxy(target)
	c.link.proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	server := httptest.NewServer(&c.link)
	t.Cleanup(server.Close)
	linked, err := nomad.NewClient(server.URL, token)
	testkit.NoError(t, err)
	c.mirror = New(linked, slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	running.Go(func() { c.mirror.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return c
}

type object = map[string]any

// call makes one call of Nomad's RPC protocol, as a client does.
func (c *cluster) call(method string, request object) {
	c.Helper()
	conn, err := net.Dial("tcp", c.rpc)
	testkit.NoError(c.T, err)
	defer func() { _ = conn.Close() }()
	const modeCalls = 1
	_, err = conn.Write([]byte{modeCalls})
	testkit.NoError(c.T, err)
	handle := &codec.MsgpackHandle{}
	request["Region"] = "global"
	encoder := codec.NewEncoder(conn, handle)
	testkit.NoError(c.T, encoder.Encode(object{"ServiceMethod": method}))
	testkit.NoError(c.T, encoder.Encode(request))
	var header struct{ Error string }
	testkit.NoError(c.T, codec.NewDecoder(conn, handle).Decode(&header))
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
	testkit.Eventually(c.T, nomadtest.Wait, "stream", func() error {
		if c.mirror.NextAllocationChange("none") == nil {
			return errors.New("none is open")
		}
		return c.mirror.Sync(c.Context())
	})
}
