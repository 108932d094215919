package session

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/url"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/keepalive"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
)

// carrier has a session's messages: frames, or else a stream of HTTP/2.
type carrier interface {
	Send(*joulev1.SessionUp) error
	Receive() (*joulev1.SessionDown, error)
	CloseRequest() error
	CloseResponse() error
}

type httpCarrier = *connect.BidiStreamForClientSimple[joulev1.SessionUp, joulev1.SessionDown]

// openCarrier connects to a server. The carrier ends with ctx.
func (s *Sessions) openCarrier(ctx context.Context, srv *server) (carrier, error) {
	if u, err := url.Parse(srv.url); err == nil && u.Scheme == "https" {
		conn, err := keepalive.DialProxied(ctx, dial, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443")))
		if err != nil {
			return nil, err
		}
		inTime, cancel := context.WithTimeout(ctx, handshakeMax)
		defer cancel()
		config := s.tls.Get().Clone()
		config.ClientSessionCache = srv.ticket
		client, err := frames.Handshake(inTime, conn, config, u.Hostname())
		if err == nil {
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			return frameCarrier{client}, nil
		}
		_ = conn.Close()
		if !errors.Is(err, frames.ErrNotOffered) {
			return nil, err
		}
	}
	return srv.client.Session(ctx)
}

type frameCarrier struct{ frames.Client }

// Send fails with io.EOF, as HTTP/2's does: Receive has the server's reason.
func (c frameCarrier) Send(m *joulev1.SessionUp) error {
	if c.Client.Send(m) != nil {
		return io.EOF
	}
	return nil
}

func (frameCarrier) CloseRequest() error  { return nil }
func (frameCarrier) CloseResponse() error { return nil }
