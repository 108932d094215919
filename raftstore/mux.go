package raftstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/internal/pending"
)

// The first byte of a connection, inside TLS where there is TLS, says what it
// carries.
const (
	muxRaft  byte = 'R' // from servers before version 0.2
	muxNamed byte = 'N' // Raft, for the server whose id follows
	muxPeer  byte = 'P'
)

// muxPending is how many connections may be in their handshake at once; beyond that
// the oldest are closed.
const muxPending = 512

// Mux shares one address between Raft and a second protocol of the same
// servers, so that one port and one pair of certificates serve both. It is
// made before the store, for what servers must tell each other before there is
// a log, and outlives it: whoever made it closes it after the store. It is
// safe for concurrent use.
type Mux struct {
	listener  net.Listener
	advertise net.Addr
	connect   func(ctx context.Context, addr string) (net.Conn, error) // nil: over TCP
	tls       *tls.Config                                              // nil: plain TCP
	raft      muxSide
	peer      muxSide
	pending   *pending.Room
	closing   chan struct{}
	once      sync.Once
	done      sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{} // accepted and not closed yet
	named map[string]bool       // addresses at which named connections are known
}

// ListenMux listens on bind (host:port). Others dial advertise; "" is the bound
// address. tlsConf as in Config.TLS; nil: plain TCP, which trusts the network.
func ListenMux(bind, advertise string, tlsConf *tls.Config) (*Mux, error) {
	if tlsConf != nil {
		var errs []error
		validateTLS(tlsConf, func(field, format string, args ...any) {
			errs = append(errs, fmt.Errorf("raft."+field+": "+format, args...))
		})
		if err := errors.Join(errs...); err != nil {
			return nil, err
		}
	}
	l, err := net.Listen("tcp", bind)
	if err != nil {
		return nil, fmt.Errorf("listen for the other servers: %w", err)
	}
	m := newMux(l)
	m.tls = tlsConf
	if advertise != "" {
		m.advertise = hostPort(advertise)
	} else if a, ok := l.Addr().(*net.TCPAddr); ok && a.IP.IsUnspecified() {
		l.Close()
		return nil, fmt.Errorf("listen for the other servers: they can't dial %q, so an address to advertise must be set", bind)
	}
	m.done.Go(m.accept)
	return m, nil
}

// NewMux is ListenMux without TLS on a network of the caller's, such as one in a test's virtual time.
func NewMux(l net.Listener, connect func(ctx context.Context, addr string) (net.Conn, error)) *Mux {
	m := newMux(l)
	m.connect = connect
	m.done.Go(m.accept)
	return m
}

func newMux(l net.Listener) *Mux {
	m := &Mux{
		listener: l, advertise: l.Addr(),
		pending: pending.NewRoom(muxPending), closing: make(chan struct{}),
		conns: map[net.Conn]struct{}{}, named: map[string]bool{},
	}
	m.raft, m.peer = muxSide{m: m, conns: make(chan *muxConn), down: make(chan struct{})}, muxSide{m: m, conns: make(chan *muxConn), down: make(chan struct{})}
	return m
}

// Addr is the address that the others dial.
func (m *Mux) Addr() string { return m.advertise.String() }

// Peer gives the connections that the other servers opened with DialPeer.
func (m *Mux) Peer() net.Listener { return &m.peer }

// DialPeer connects to the Peer listener of the server at addr.
func (m *Mux) DialPeer(ctx context.Context, addr string) (net.Conn, error) {
	return m.dial(ctx, addr, muxPeer)
}

// Close stops listening and ends every connection that came in.
func (m *Mux) Close() error {
	var err error
	m.once.Do(func() {
		close(m.closing)
		err = m.listener.Close()
		m.mu.Lock()
		for c := range m.conns {
			c.Close()
		}
		m.mu.Unlock()
	})
	m.done.Wait()
	return err
}

func (m *Mux) open(ctx context.Context, addr string) (net.Conn, error) {
	if m.connect != nil {
		return m.connect(ctx, addr)
	}
	conf := m.tls
	if conf != nil && conf.GetConfigForClient != nil {
		current, err := conf.GetConfigForClient(new(tls.ClientHelloInfo))
		if err != nil {
			return nil, err
		}
		conf = cmp.Or(current, conf)
	}
	return dialPeer(ctx, addr, conf)
}

func (m *Mux) dial(ctx context.Context, addr string, kind byte) (net.Conn, error) {
	conn, err := m.open(ctx, addr)
	if err != nil {
		return nil, err
	}
	if d, ok := ctx.Deadline(); ok {
		conn.SetWriteDeadline(d)
	}
	if _, err := conn.Write([]byte{kind}); err != nil {
		conn.Close()
		return nil, err
	}
	conn.SetWriteDeadline(time.Time{})
	return conn, nil
}

func (m *Mux) accept() {
	for {
		conn, err := m.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // such as too many open files: it passes, or the process ends
			select {
			case <-m.closing:
				return
			case <-time.After(100 * time.Millisecond):
			}
			continue
		}
		leave := m.pending.Enter(conn.RemoteAddr().String(), func() { _ = conn.Close() })
		m.done.Go(func() {
			defer leave()
			m.sort(conn)
		})
	}
}

// sort does the handshake and hands the connection to its side.
func (m *Mux) sort(tcp net.Conn) {
	if !m.add(tcp) {
		return
	}
	conn := &muxConn{Conn: tcp, tcp: tcp, m: m}
	tcp.SetDeadline(time.Now().Add(handshakeTimeout))
	if m.tls != nil {
		server := tls.Server(tcp, m.tls)
		if err := server.Handshake(); err != nil {
			conn.Close()
			return
		}
		conn.Conn = server
	}
	var kind [1]byte
	if _, err := io.ReadFull(conn, kind[:]); err != nil {
		conn.Close()
		return
	}
	var side *muxSide
	switch kind[0] {
	case muxRaft:
		side = &m.raft
	case muxNamed:
		var err error
		if conn.wanted, err = readName(conn); err != nil {
			drop(conn)
			return
		}
		side = &m.raft
	case muxPeer:
		side = &m.peer
	default:
		conn.Close()
		return
	}
	if tcp.SetDeadline(time.Time{}) != nil {
		drop(conn)
		return
	}
	// Nobody may be there to take it: the store is not open yet, or no more.
	wait := time.NewTimer(handshakeTimeout)
	defer wait.Stop()
	select {
	case side.conns <- conn:
	case <-side.down:
		conn.Close()
	case <-m.closing:
		conn.Close()
	case <-wait.C:
		conn.Close()
	}
}

func (m *Mux) add(c net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.closing:
		c.Close()
		return false
	default:
	}
	m.conns[c] = struct{}{}
	return true
}

// muxSide is one protocol's part of a Mux. Its Close ends the part alone.
type muxSide struct {
	m     *Mux
	conns chan *muxConn
	once  sync.Once
	down  chan struct{}
}

// Accept implements net.Listener.
func (s *muxSide) Accept() (net.Conn, error) {
	select {
	case c := <-s.conns:
		return c, nil
	case <-s.down:
		return nil, net.ErrClosed
	case <-s.m.closing:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (s *muxSide) Close() error {
	s.once.Do(func() { close(s.down) })
	return nil
}

// Addr implements net.Listener.
func (s *muxSide) Addr() net.Addr { return s.m.advertise }

// muxConn is an accepted connection.
type muxConn struct {
	net.Conn
	tcp    net.Conn // under Conn
	m      *Mux
	wanted string // for which server it is; "": it doesn't say
}

// Close leaves TLS's goodbye out, which may block.
func (c *muxConn) Close() error {
	c.m.mu.Lock()
	delete(c.m.conns, c.tcp)
	c.m.mu.Unlock()
	return c.tcp.Close()
}

// muxStream is raft's stream layer over a Mux. Like stream it closes what it
// accepted when it is closed, so that no handler outlives the store.
type muxStream struct {
	m        *Mux
	id       string       // of this server
	admitted *atomic.Bool // it is, or was, a member of the cluster

	mu     sync.Mutex
	conns  map[*muxStreamConn]struct{}
	closed chan struct{}
	once   sync.Once
}

func newMuxStream(m *Mux, id string, admitted *atomic.Bool) *muxStream {
	return &muxStream{m: m, id: id, admitted: admitted, conns: map[*muxStreamConn]struct{}{}, closed: make(chan struct{})}
}

type muxStreamConn struct {
	net.Conn
	s *muxStream
}

func (c *muxStreamConn) Close() error {
	c.s.mu.Lock()
	delete(c.s.conns, c)
	c.s.mu.Unlock()
	return c.Conn.Close()
}

// Dial implements raft.StreamLayer, with addresses as named has them.
func (s *muxStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	id, addr := splitNamed(string(address))
	return s.m.dialRaft(ctx, id, addr)
}

// Accept implements net.Listener.
func (s *muxStream) Accept() (net.Conn, error) {
	for {
		c, err := s.next()
		if err != nil || s.takes(c) {
			return s.track(c, err)
		}
		drop(c)
	}
}

func (s *muxStream) next() (*muxConn, error) {
	select {
	case c := <-s.m.raft.conns:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	case <-s.m.closing:
		return nil, net.ErrClosed
	}
}

// track takes note of a connection, so that it ends with the stream.
func (s *muxStream) track(c *muxConn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.closed:
		drop(c)
		return nil, net.ErrClosed
	default:
	}
	conn := &muxStreamConn{Conn: c, s: s}
	s.conns[conn] = struct{}{}
	return conn, nil
}

// Close implements net.Listener. The Mux goes on.
func (s *muxStream) Close() error {
	s.once.Do(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.closed)
		for c := range s.conns {
			c.Conn.Close()
		}
		clear(s.conns)
	})
	return nil
}

// Addr implements net.Listener.
func (s *muxStream) Addr() net.Addr { return s.m.advertise }
