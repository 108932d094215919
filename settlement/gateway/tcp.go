package gateway

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Certificates returns the certificate for a client, as tls.Config.GetCertificate does.
type Certificates func(*tls.ClientHelloInfo) (*tls.Certificate, error)

// recordHandshake is the first byte that a TLS client sends.
const recordHandshake = 0x16

// ServeTCP leads clients that speak first to the TCP service of their TLS server name, until ln
// is closed.
func (s *Streams) ServeTCP(ln net.Listener, certs Certificates) error {
	return s.serve(ln, certs, s.serveTCP)
}

// serve runs handle for each client of ln. If that fails, the client is closed.
func (s *Streams) serve(ln net.Listener, certs Certificates, handle func(net.Conn, *tls.Config) error) error {
	// Without tickets, the gateway sends nothing that a client which only writes would leave unread.
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: certs, SessionTicketsDisabled: true}
	for {
		c, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		if err != nil { // as when no file descriptor is left
			s.h.log.LogAttrs(s.ctx, slog.LevelWarn, "a connection can't be accepted", slog.Any("error", err))
			<-time.After(100 * time.Millisecond)
			continue
		}
		go func() {
			if err := s.admit(c, func() error { return handle(c, cfg) }); err != nil {
				s.h.log.LogAttrs(s.ctx, slog.LevelDebug, "connection failed", slog.Any("error", err))
				_ = c.Close()
			}
		}()
	}
}

// admit runs serve within the limits of the client's address and of its time to say what it wants.
func (s *Streams) admit(c net.Conn, serve func() error) (err error) {
	defer s.h.panics.catch(&err)
	from, _ := netip.ParseAddrPort(c.RemoteAddr().String())
	end, ok := s.h.admit(from.Addr().Unmap())
	if !ok {
		return errors.New("its address has too many connections")
	}
	defer end()
	probeByTCP(s.ctx, c)
	s.allowHandshake(c)
	return serve()
}

// allowHandshake gives connections the time for one more handshake.
func (s *Streams) allowHandshake(conns ...net.Conn) {
	for _, c := range conns {
		_ = c.SetDeadline(time.Now().Add(s.h.limits.HeaderTime))
	}
}

func (s *Streams) serveTCP(raw net.Conn, cfg *tls.Config) error {
	c := &peekConn{Conn: raw}
	askedForTLS, err := s.negotiatePostgres(c)
	if err != nil {
		return err
	}
	if first := c.peek(1); len(first) == 0 || first[0] != recordHandshake {
		return s.explain(c, errors.New("this gateway needs TLS, whose server name selects the service"))
	}
	hello, err := c.peekHello()
	if err != nil {
		return err
	}
	svc, unknown := s.tcpService(hello.ServerName)
	if unknown == nil && svc.current().Passthrough {
		return s.passThrough(c, svc, askedForTLS)
	}
	postgres := askedForTLS
	if slices.Contains(hello.SupportedProtos, postgresALPN) {
		cfg, postgres = cfg.Clone(), true
		cfg.NextProtos = []string{postgresALPN}
	}
	secure := tls.Server(c, cfg)
	if err := secure.HandshakeContext(s.ctx); err != nil {
		return err
	}
	c = &peekConn{Conn: secure}
	switch {
	case postgres && postgresCode(c) == postgresCancel && s.cancelQuery(c):
		return errCancelled
	case unknown != nil:
		return s.explain(c, unknown)
	}
	b, err := s.connect(svc, "")
	if err != nil {
		return s.explain(c, err)
	}
	defer b.close()
	if postgres {
		defer s.watchCancelKey(b)()
	}
	b.splice(s.ctx, c)
	return nil
}

// tcpService returns the public TCP service of a name.
func (s *Streams) tcpService(name string) (*service, error) {
	svc, err := s.h.table.find(s.ctx, name)
	switch {
	case name == "":
		return nil, errors.New("the client has sent no TLS server name: connect by the service's name, and give redis-cli --sni NAME")
	case err != nil:
		return nil, err
	case svc == nil:
		return nil, fmt.Errorf("no service is called %.253q here", name)
	case !svc.current().Tcp:
		return nil, fmt.Errorf("%q is an HTTP service: its job doesn't say protocol = \"tcp\"", name)
	default:
		return svc, nil
	}
}

// passThrough leaves TLS to the task. If the client had to ask for TLS, so has the gateway.
func (s *Streams) passThrough(c net.Conn, svc *service, askForTLS bool) error {
	b, err := s.connect(svc, "")
	if err != nil {
		return err
	}
	defer b.close()
	s.allowHandshake(b.conn)
	if askForTLS {
		if err := askPostgresForTLS(b.conn); err != nil {
			return err
		}
	}
	b.splice(s.ctx, c)
	return nil
}

// explain tells a client why it is refused, in its own protocol if its first bytes give that
// away, and returns why.
func (s *Streams) explain(c *peekConn, why error) error {
	const patience = 500 * time.Millisecond
	text := "joule gateway: " + why.Error()
	_ = c.SetDeadline(time.Now().Add(patience))
	switch first := string(c.peek(1)); first {
	case "\x00":
		text = postgresError(text)
	case "*": // Redis
		text = "-ERR " + text + "\r\n"
	default:
		text += "\r\n"
	}
	_ = c.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(c, text)
	_, _ = io.CopyN(io.Discard, c, 64<<10) // closing with unread bytes would reset the connection
	_ = c.Close()
	return why
}

// peekConn is a connection whose first bytes can be looked at before they are read.
type peekConn struct {
	net.Conn
	ahead []byte
}

// NetConn lets tunnel.Splice end the connection below.
func (c *peekConn) NetConn() net.Conn { return c.Conn }

func (c *peekConn) Read(b []byte) (int, error) {
	if len(c.ahead) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// peek returns the next n bytes; nil if they don't come.
func (c *peekConn) peek(n int) []byte {
	more := make([]byte, max(n-len(c.ahead), 0))
	got, err := io.ReadFull(c.Conn, more)
	c.ahead = append(c.ahead, more[:got]...)
	if err != nil {
		return nil
	}
	return c.ahead[:n]
}

// peekHello has crypto/tls parse the ClientHello, which stays unread.
func (c *peekConn) peekHello() (hello *tls.ClientHelloInfo, err error) {
	const helloMax = 128 << 10
	var seen bytes.Buffer
	err = tls.Server(readOnlyConn{c, io.TeeReader(io.LimitReader(c, helloMax), &seen)}, &tls.Config{MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			hello = h
			return nil, io.EOF
		}}).Handshake()
	c.ahead = append(seen.Bytes(), c.ahead...)
	if hello == nil {
		return nil, err
	}
	return hello, nil
}

type readOnlyConn struct {
	net.Conn
	from io.Reader
}

func (c readOnlyConn) Read(b []byte) (int, error) { return c.from.Read(b) }
func (readOnlyConn) Write(b []byte) (int, error)  { return len(b), nil }
