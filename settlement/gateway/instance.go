package gateway

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// Tunnels opens connections to tasks on hosts.
type Tunnels interface {
	Open(ctx context.Context, host ed25519.PublicKey, lease uint64, epoch uint32) (net.Conn, error)
}

// Hosts are the tunnels that hosts have dialled.
type Hosts struct{ Gateway *tunnel.Gateway }

// Open implements Tunnels.
func (h Hosts) Open(ctx context.Context, host ed25519.PublicKey, lease uint64, epoch uint32) (net.Conn, error) {
	return h.Gateway.To(host).Open(ctx, lease, epoch)
}

// instance is a task that holds a slot, under one epoch.
type instance struct {
	lease uint64
	epoch uint32
	host  ed25519.PublicKey

	measurer measurer // nil: no distance is known

	slotCtx    context.Context // cancelled when it loses its slot
	cancelSlot context.CancelCauseFunc

	pooled *http.Transport // HTTP/1.1, which reuses connections
	fresh  *http.Transport // HTTP/1.1, with a new connection for each request
	brief  *http.Transport // HTTP/1.1, which reuses connections for briefIdle
	http2  *http.Transport // without TLS
	reuse  reusePolicy     // whether to use brief instead of fresh

	versions taskVersions

	// The service's lock guards the rest. suspectCtx is cancelled when the host's heartbeat is
	// overdue and another task is running.
	suspectCtx   context.Context
	suspect      context.CancelCauseFunc
	state        joulev1.SlotState
	surplus      bool // gets no new requests: it is about to stand by
	draining     bool // gets no new requests, and may finish its own without a slot
	inFlight     int
	upgrades     int       // WebSockets, open or asked for
	sockets      int       // those that are open; inFlight has the others
	failures     int       // in a row
	backoffUntil time.Time // gets no requests before, because of those failures
}

const (
	// openWait is how long a host may take to accept or refuse a stream.
	openWait = 2 * time.Second
	// idleConnection is how long a connection to a task may wait for the next request.
	idleConnection = 90 * time.Second
)

var (
	errMoved = errors.New("the task has lost its slot")
	errLate  = errors.New("the task's host is late")
)

func newInstance(t Tunnels, s *joulev1.ServiceSlot) *instance {
	in := &instance{lease: s.LeaseId, epoch: s.Epoch, host: s.HostKey, state: s.State, surplus: s.Resting}
	in.measurer, _ = t.(measurer)
	in.slotCtx, in.cancelSlot = context.WithCancelCause(context.Background())
	in.suspectCtx, in.suspect = context.WithCancelCause(in.slotCtx)
	dial := func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
		panics := exchangeOf(ctx).panics
		defer panics.catch(&err)
		ctx, cancel := context.WithTimeout(ctx, openWait)
		defer cancel()
		c, err := t.Open(ctx, s.HostKey, s.LeaseId, s.Epoch)
		if err != nil {
			return nil, err
		}
		return &countedConn{Conn: c, panics: panics}, nil
	}
	transport := func() *http.Transport {
		return &http.Transport{DialContext: dial, Protocols: new(http.Protocols), DisableCompression: true, MaxIdleConnsPerHost: 1 << 16,
			IdleConnTimeout: idleConnection, ExpectContinueTimeout: time.Second, MaxResponseHeaderBytes: 1 << 20}
	}
	in.pooled, in.fresh, in.http2 = transport(), transport(), transport()
	in.pooled.Protocols.SetHTTP1(true)
	in.fresh.Protocols.SetHTTP1(true)
	in.fresh.MaxIdleConnsPerHost = -1 // unlike DisableKeepAlives, this adds no header to requests
	in.brief = transport()
	in.brief.Protocols.SetHTTP1(true)
	in.brief.IdleConnTimeout = briefIdle
	in.brief.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if counted, ok := c.(*countedConn); ok {
			counted.closedByTask = in.reuse.distrust
		}
		return c, err
	}
	in.http2.Protocols.SetUnencryptedHTTP2(true)
	in.versions.http1, in.versions.http2 = newVersionProbe(greetHTTP1), newVersionProbe(greetHTTP2)
	return in
}

// serves reports whether the task gets new requests; mu of its service is held.
func (in *instance) serves() bool {
	return in.state == joulev1.SlotState_SLOT_STATE_RUNNING && !in.surplus && !in.draining
}

// abort cancels the task's requests and closes its connections.
func (in *instance) abort() {
	in.cancelSlot(errMoved)
	in.closeIdle()
}

func (in *instance) closeIdle() {
	in.pooled.CloseIdleConnections()
	in.brief.CloseIdleConnections()
	in.http2.CloseIdleConnections()
}

// countedConn is a connection to a task. It counts the bytes that may have been sent.
type countedConn struct {
	net.Conn
	panics *panics
	sent   atomic.Int64

	closed       atomic.Bool // by the gateway
	closedByTask func()      // may be nil
}

// shrink frees the buffers of an idle connection.
func (c *countedConn) shrink() {
	defer c.panics.catch(nil)
	if s, ok := c.Conn.(interface{ Shrink() }); ok {
		s.Shrink()
	}
}

func (c *countedConn) Read(b []byte) (_ int, err error) {
	defer c.panics.catch(&err)
	n, err := c.Conn.Read(b)
	tunnelBroke := errors.Is(err, io.ErrUnexpectedEOF)
	if err != nil && !tunnelBroke && c.closedByTask != nil && !c.closed.Load() {
		c.closedByTask()
	}
	return n, err
}

// Write counts first, because the task may get bytes of a write that fails or hasn't returned yet.
func (c *countedConn) Write(b []byte) (_ int, err error) {
	defer c.panics.catch(&err)
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func (c *countedConn) Close() (err error) {
	defer c.panics.catch(&err)
	c.closed.Store(true)
	return c.Conn.Close()
}
