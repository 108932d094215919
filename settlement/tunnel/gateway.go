package tunnel

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/internal/pending"
	"github.com/joulecloud/joule/settlement/internal/mux"
)

// uplinksMax bounds one host's connections. Each relay has two, a replaced relay lives on
// until its last download ends, and dead connections take time to be noticed.
const uplinksMax = 32

// answerWait is how long a host may take to say whether it takes a stream.
const answerWait = 5 * time.Second

// handshakesMax bounds the connections that aren't authenticated yet.
const handshakesMax = 1024

// ErrNotConnected is returned for a host that has no connection to this gateway.
var ErrNotConnected = errors.New("the host isn't connected to this gateway")

// Gateway accepts hosts' tunnels and opens streams through them. It is safe for concurrent
// use.
type Gateway struct {
	key        ed25519.PrivateKey
	tls        *tls.Config
	known      func(ed25519.PublicKey) bool
	handshakes *pending.Room
	windows    *budget    // shared by all streams
	answer     func(Call) // see AnswerCalls
	meetings   *meetings  // see HostMeetings
	roundTrips sync.Map   // of connected hosts, by their keys; see RoundTrip

	mu      sync.Mutex
	hosts   map[[ed25519.PublicKeySize]byte][]*uplink
	changed chan struct{}
	closed  bool
	serving sync.WaitGroup
}

// NewGateway returns a gateway with that key; known says whether a key is an enrolled host's.
func NewGateway(key ed25519.PrivateKey, known func(ed25519.PublicKey) bool) (*Gateway, error) {
	cfg, err := gatewayTLS(key)
	if err != nil {
		return nil, err
	}
	return &Gateway{key: key, tls: cfg, known: known, handshakes: pending.NewRoom(handshakesMax), windows: newBudget(gatewayBudget, nil), changed: make(chan struct{}),
		hosts: map[[ed25519.PublicKeySize]byte][]*uplink{}}, nil
}

// TLS returns the configuration for clients that ask for Protocol on a port shared with
// users. Pass their connections to Take.
func (g *Gateway) TLS() *tls.Config { return g.tls }

// Serve accepts hosts on a listener of their own until it is closed.
func (g *Gateway) Serve(ln net.Listener) error {
	for {
		c, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		if err != nil { // as when strangers have used up the file descriptors
			<-time.After(100 * time.Millisecond)
			continue
		}
		g.serving.Go(func() { g.Take(tls.Server(&corked{Conn: c}, g.tls)) })
	}
}

// Take serves a host's connection until it ends, and closes it.
func (g *Gateway) Take(c *tls.Conn) {
	u, key, err := g.handshake(c)
	if err != nil || u == nil {
		_ = c.Close() // the caller has been told why
		return
	}
	if g.answer != nil {
		go g.acceptCalls(key, u)
	}
	<-u.session.CloseChan()
	g.remove(key, u)
}

// handshake authenticates a host by its key, tells it whether it is accepted, and registers
// its connection. If it only came to be measured or for a meeting, there is no uplink.
func (g *Gateway) handshake(c *tls.Conn) (*uplink, ed25519.PublicKey, error) {
	leave := sync.OnceFunc(g.handshakes.Enter(c.RemoteAddr().String(), func() { _ = c.NetConn().Close() }))
	defer leave()
	_ = c.SetDeadline(time.Now().Add(handshakeWait))
	if err := c.Handshake(); err != nil {
		return nil, nil, err
	}
	key, err := peerKey(c.ConnectionState())
	if err != nil {
		return nil, nil, err
	}
	if c.ConnectionState().ServerName == echoName {
		return nil, nil, g.timeEchoes(c, key)
	}
	if c.ConnectionState().ServerName == meetName && g.meetings != nil {
		return nil, nil, g.meetings.serve(c, key, leave)
	}
	refuse := func(r *Refused) (*uplink, ed25519.PublicKey, error) {
		return nil, nil, errors.Join(r, writeAnswer(c, r.Reason, r.Message))
	}
	if !g.known(key) {
		return refuse(&Refused{UnknownHost, "the settlement servers have told this gateway of no host with this key: a new one is known within seconds"})
	}
	if r := g.checkCapacity(key); r != nil {
		return refuse(r)
	}
	if err := writeAnswer(c, accepted, ""); err != nil {
		return nil, nil, err
	}
	_ = c.SetDeadline(time.Time{})
	wire := newFramed(c, newBudget(connectionBudget, g.windows))
	session, err := mux.Client(wire, carrierConfig(gatewayCloseWait))
	if err != nil {
		return nil, nil, errors.Join(err, wire.Close())
	}
	if g.answer == nil { // nobody would read the streams that the host opens
		if err := session.GoAway(); err != nil {
			return nil, nil, errors.Join(err, session.Close())
		}
	}
	u := &uplink{session: session, wire: wire, opening: make(chan struct{}, backlog)}
	return u, key, g.add(key, u)
}

// checkCapacity returns why one more connection of a host is refused, or nil.
func (g *Gateway) checkCapacity(key ed25519.PublicKey) *Refused {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed:
		return &Refused{Reason: ShuttingDown}
	case len(g.hosts[[ed25519.PublicKeySize]byte(key)]) >= uplinksMax:
		return &Refused{TooMany, fmt.Sprintf("this host has %d connections here already", uplinksMax)}
	}
	return nil
}

func (g *Gateway) add(key ed25519.PublicKey, u *uplink) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return net.ErrClosed
	}
	id := [ed25519.PublicKeySize]byte(key)
	for _, older := range g.hosts[id] {
		if older.remoteIP() != u.remoteIP() {
			go older.closeIfDead(u)
		}
	}
	g.hosts[id] = append(g.hosts[id], u)
	close(g.changed)
	g.changed = make(chan struct{})
	return nil
}

func (g *Gateway) remove(key ed25519.PublicKey, u *uplink) {
	g.mu.Lock()
	defer g.mu.Unlock()
	id := [ed25519.PublicKeySize]byte(key)
	g.hosts[id] = slices.DeleteFunc(g.hosts[id], func(o *uplink) bool { return o == u })
	if len(g.hosts[id]) == 0 {
		delete(g.hosts, id)
		g.roundTrips.Delete(id)
	}
}

// Connected says whether the host has a connection here.
func (g *Gateway) Connected(host ed25519.PublicKey) bool { return len(g.uplinks(host)) > 0 }

// Hosts is how many hosts are connected.
func (g *Gateway) Hosts() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.hosts)
}

// Changed is closed when the next host connects.
func (g *Gateway) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// uplinks are a host's connections, the one with the fewest streams first.
func (g *Gateway) uplinks(host ed25519.PublicKey) []*uplink {
	if len(host) != ed25519.PublicKeySize {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	all := slices.Clone(g.hosts[[ed25519.PublicKeySize]byte(host)])
	slices.SortStableFunc(all, func(a, b *uplink) int { return cmp.Compare(a.session.NumStreams(), b.session.NumStreams()) })
	return all
}

// To returns a dialer for the tasks of a host.
func (g *Gateway) To(host ed25519.PublicKey) Host { return Host{g, host} }

// Host opens streams to one host.
type Host struct {
	g   *Gateway
	key ed25519.PublicKey
}

// Open connects to the task of a lease that holds its slot under epoch. After any error,
// the task has received nothing. The error is *Refused if the host declined.
func (h Host) Open(ctx context.Context, lease uint64, epoch uint32) (net.Conn, error) {
	return h.OpenFor(ctx, Header{Lease: lease, Epoch: epoch})
}

// OpenFor is Open with a whole header.
func (h Host) OpenFor(ctx context.Context, header Header) (net.Conn, error) {
	err := ErrNotConnected
	for _, u := range h.g.uplinks(h.key) {
		var c net.Conn
		if c, err = u.open(ctx, header); err == nil {
			return c, nil
		}
		var refused *Refused
		if errors.As(err, &refused) && refused.Reason != TooMany || ctx.Err() != nil {
			return nil, err
		}
	}
	return nil, err
}

// uplink is the gateway's end of one connection from a host.
type uplink struct {
	session *mux.Session
	wire    *framed
	opening chan struct{} // bounds the streams that wait for the host's answer
	doubted atomic.Bool   // closeIfDead is running
}

type opened struct {
	c        *conn
	err      error
	panicked string // the value and stack of a panic
}

// open opens a stream, and returns when ctx ends although yamux can't be cancelled. At most
// backlog such abandoned opens stay behind.
func (u *uplink) open(ctx context.Context, h Header) (net.Conn, error) {
	select {
	case u.opening <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-u.session.CloseChan():
		return nil, ErrNotConnected
	}
	done := make(chan opened)
	go func() {
		o := u.beginOrRecover(h)
		<-u.opening
		select {
		case done <- o:
		case <-ctx.Done():
			if o.c != nil {
				_ = o.c.Close()
			}
		}
	}()
	select {
	case o := <-done:
		if o.panicked != "" {
			panic(o.panicked) // here the caller can recover it
		}
		if o.err != nil {
			return nil, o.err
		}
		return o.c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (u *uplink) beginOrRecover(h Header) (o opened) {
	defer func() {
		if v := recover(); v != nil {
			o.panicked = fmt.Sprintf("%v\n%s", v, debug.Stack())
		}
	}()
	o.c, o.err = u.begin(h)
	return o
}

func (u *uplink) begin(h Header) (*conn, error) {
	stream, err := u.session.OpenStream()
	if err != nil {
		return nil, err
	}
	c := newConn(stream, u.session, u.wire)
	if err = writeHeader(c, h); err == nil {
		_ = c.SetReadDeadline(time.Now().Add(answerWait))
		err = readAnswer(c)
		_ = c.SetReadDeadline(time.Time{})
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// Close ends all connections and waits for them.
func (g *Gateway) Close() {
	g.mu.Lock()
	g.closed = true
	var all []*uplink
	for _, of := range g.hosts {
		all = append(all, of...)
	}
	g.mu.Unlock()
	for _, u := range all {
		_ = u.session.Close()
	}
	g.serving.Wait()
}
