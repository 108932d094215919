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
	"time"

	"github.com/hashicorp/yamux"
)

// uplinksMax is how many connections one host may have: two of each of its relays, of which
// every one that has handed over lives on with its last download, and some that a router has
// forgotten.
const uplinksMax = 32

// answerWait is how long a host may take to say whether it takes a stream.
const answerWait = 5 * time.Second

// strangersMax bounds connections that haven't shown their key yet.
const strangersMax = 1024

// ErrNotConnected is returned for a host that has no connection to this gateway.
var ErrNotConnected = errors.New("the host isn't connected to this gateway")

// Gateway is the end of the tunnels that users come to. It is safe for concurrent use.
type Gateway struct {
	tls       *tls.Config
	known     func(ed25519.PublicKey) bool
	strangers chan struct{}
	windows   *room // for those of all streams

	mu      sync.Mutex
	hosts   map[[ed25519.PublicKeySize]byte][]*uplink
	changed chan struct{}
	closed  bool
	doing   sync.WaitGroup
}

// NewGateway returns a gateway with that key; known says whether a key is an enrolled host's.
func NewGateway(key ed25519.PrivateKey, known func(ed25519.PublicKey) bool) (*Gateway, error) {
	cfg, err := gatewayTLS(key)
	if err != nil {
		return nil, err
	}
	return &Gateway{tls: cfg, known: known, strangers: make(chan struct{}, strangersMax), windows: newRoom(gatewayRoom, nil), changed: make(chan struct{}),
		hosts: map[[ed25519.PublicKeySize]byte][]*uplink{}}, nil
}

// TLS is what a listener that users share with hosts needs for a client that asks for
// Protocol. Its connections go to Take.
func (g *Gateway) TLS() *tls.Config { return g.tls }

// Serve takes hosts from a listener of their own until that is closed.
func (g *Gateway) Serve(ln net.Listener) error {
	for {
		c, err := ln.Accept()
		if err != nil {
			return err
		}
		g.doing.Go(func() { g.Take(tls.Server(c, g.tls)) })
	}
}

// Take serves a host's connection until it ends, and closes it.
func (g *Gateway) Take(c *tls.Conn) {
	u, key, err := g.welcome(c)
	if err != nil {
		_ = c.Close() // a stranger's fault, which he has heard
		return
	}
	<-u.session.CloseChan()
	g.remove(key, u)
}

// welcome finds out who calls, and says whether he is taken.
func (g *Gateway) welcome(c *tls.Conn) (*uplink, ed25519.PublicKey, error) {
	select {
	case g.strangers <- struct{}{}:
		defer func() { <-g.strangers }()
	default:
		return nil, nil, errors.New("too many connections at once")
	}
	_ = c.SetDeadline(time.Now().Add(handshakeWait))
	if err := c.Handshake(); err != nil {
		return nil, nil, err
	}
	key, err := peerKey(c.ConnectionState())
	if err != nil {
		return nil, nil, err
	}
	refuse := func(r *Refused) (*uplink, ed25519.PublicKey, error) {
		return nil, nil, errors.Join(r, answer(c, r.Reason, r.Message))
	}
	if !g.known(key) {
		return refuse(&Refused{UnknownHost, "the settlement servers have told this gateway of no host with this key: a new one is known within seconds"})
	}
	if r := g.room(key); r != nil {
		return refuse(r)
	}
	if err := answer(c, taken, ""); err != nil {
		return nil, nil, err
	}
	_ = c.SetDeadline(time.Time{})
	wire := &framed{Conn: c, room: newRoom(connectionRoom, g.windows)}
	session, err := yamux.Client(wire, carrierConfig(gatewayCloseWait))
	if err != nil {
		return nil, nil, err
	}
	// Hosts open no streams: one that does can't fill this gateway's memory.
	if err := session.GoAway(); err != nil {
		return nil, nil, errors.Join(err, session.Close())
	}
	u := &uplink{session, wire, make(chan struct{}, backlog)}
	return u, key, g.add(key, u)
}

// room says why one more connection of a host isn't taken.
func (g *Gateway) room(key ed25519.PublicKey) *Refused {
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
	g.hosts[id] = append(g.hosts[id], u)
	close(g.changed)
	g.changed = make(chan struct{})
	return nil
}

func (g *Gateway) remove(key ed25519.PublicKey, u *uplink) {
	g.mu.Lock()
	defer g.mu.Unlock()
	id := [ed25519.PublicKeySize]byte(key)
	if g.hosts[id] = slices.DeleteFunc(g.hosts[id], func(o *uplink) bool { return o == u }); len(g.hosts[id]) == 0 {
		delete(g.hosts, id)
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

// To gives the way to a host.
func (g *Gateway) To(host ed25519.PublicKey) Host { return Host{g, host} }

// Host is the way to one.
type Host struct {
	g   *Gateway
	key ed25519.PublicKey
}

// Open connects to the task of a lease that holds its slot under epoch. Whatever the error
// is, the task has heard nothing: *Refused where the host said no, ErrNotConnected, that of
// ctx, or what became of the connection.
func (h Host) Open(ctx context.Context, lease uint64, epoch uint32) (net.Conn, error) {
	err := ErrNotConnected
	for _, u := range h.g.uplinks(h.key) {
		var c net.Conn
		if c, err = u.open(ctx, lease, epoch); err == nil {
			return c, nil
		}
		var refused *Refused
		if errors.As(err, &refused) && refused.Reason != TooMany || ctx.Err() != nil {
			return nil, err
		}
	}
	return nil, err
}

// uplink is a host's connection, as its gateway has it.
type uplink struct {
	session *yamux.Session
	wire    *framed
	opening chan struct{} // as many as may wait for the host's answer
}

type opened struct {
	c        *conn
	err      error
	panicked string // the value and stack of a panic
}

// open waits no longer than ctx, though the carrier would. What it leaves behind at a host
// that doesn't answer is bounded.
func (u *uplink) open(ctx context.Context, lease uint64, epoch uint32) (net.Conn, error) {
	select {
	case u.opening <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-u.session.CloseChan():
		return nil, ErrNotConnected
	}
	done := make(chan opened)
	go func() {
		o := u.beginOrRecover(lease, epoch)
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

func (u *uplink) beginOrRecover(lease uint64, epoch uint32) (o opened) {
	defer func() {
		if v := recover(); v != nil {
			o.panicked = fmt.Sprintf("%v\n%s", v, debug.Stack())
		}
	}()
	o.c, o.err = u.begin(lease, epoch)
	return o
}

func (u *uplink) begin(lease uint64, epoch uint32) (*conn, error) {
	stream, err := u.session.OpenStream()
	if err != nil {
		return nil, err
	}
	c := newConn(stream, u.session, u.wire)
	if err = writeHeader(c, lease, epoch); err == nil {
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
	g.doing.Wait()
}
