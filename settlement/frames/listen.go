package frames

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

const handshakeMax = 10 * time.Second

// Listen speaks TLS on a TCP listener. It gives the connections that choose Protocol to serve, and
// returns a listener with the others, for an HTTP server.
//
// net/http's own hook, TLSNextProto, would keep each session on the stack that its handshake has grown.
func Listen(ln net.Listener, config *tls.Config, serve func(*tls.Conn)) net.Listener {
	l := &listener{Listener: paced(ln), config: config.Clone(), serve: serve, others: make(chan accepted)}
	l.config.NextProtos = append([]string{Protocol}, config.NextProtos...)
	l.config.GetConfigForClient = (&resumption{base: l.config.Clone()}).configFor
	ctx, cancel := context.WithCancel(context.Background())
	l.closed, l.cancel = ctx.Done(), cancel
	go func() {
		for ctx.Err() == nil {
			if conn, err := l.Listener.Accept(); err != nil {
				l.pass(accepted{err: err}) // the HTTP server pauses, or gives up
			} else {
				go l.route(ctx, tls.Server(conn, l.config))
			}
		}
	}()
	return l
}

type listener struct {
	net.Listener
	config *tls.Config
	serve  func(*tls.Conn)
	others chan accepted
	closed <-chan struct{}
	cancel func()
}

type accepted struct {
	conn net.Conn
	err  error
}

// route passes failed handshakes on too: the HTTP server logs them, and answers plain HTTP.
func (l *listener) route(ctx context.Context, conn *tls.Conn) {
	ctx, cancel := context.WithTimeout(ctx, handshakeMax)
	defer cancel()
	if conn.HandshakeContext(ctx) == nil && conn.ConnectionState().NegotiatedProtocol == Protocol {
		go l.serve(conn)
	} else if !l.pass(accepted{conn: conn}) {
		_ = conn.Close()
	}
}

func (l *listener) pass(a accepted) bool {
	select {
	case l.others <- a:
		return true
	case <-l.closed:
		return false
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.others:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Sessions go on.
func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}
