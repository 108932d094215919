package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
)

const (
	// framesIdleMax ends the connection of a host that is gone, or doesn't read.
	framesIdleMax = 25 * time.Second
	// greetingBytesMax bounds Hello and Proof, which anybody may send.
	greetingBytesMax = 4 << 10
)

// ServeFrames serves a host's session on a connection of frames.Listen, and closes it.
func (s *Server) ServeFrames(conn *tls.Conn) {
	defer func() { // as net/http does for its handlers
		if p := recover(); p != nil {
			s.log.Error("panic in a session", "panic", p)
		}
		_ = conn.Close()
	}()
	st := &frameStream{conn: conn, frames: frames.New(conn), limit: s.cfg.Limits.SessionBytes}
	st.extendDeadline()
	addr, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	err := s.hosts.runSession(context.WithValue(context.Background(), callerKey{}, caller{addr: addr}), st)
	if _, known := classify(err); err != nil && known {
		_ = st.Send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Refusal{Refusal: apiError(err)}}) // the host may be gone
	}
}

// frameStream is the server's end of a session in frames.
type frameStream struct {
	conn     net.Conn
	frames   *frames.Conn
	limit    int
	received int
	extended time.Time
}

// extendDeadline does so only now and then, since that costs more than a look at the clock.
func (f *frameStream) extendDeadline() {
	if time.Since(f.extended) > framesIdleMax/5 {
		f.extended = time.Now()
		_ = f.conn.SetDeadline(f.extended.Add(framesIdleMax)) // a closed connection fails at its next use
	}
}

func (f *frameStream) Send(m *joulev1.SessionDown) error { return f.frames.Write(m) }

func (f *frameStream) Receive() (*joulev1.SessionUp, error) {
	m, limit := &joulev1.SessionUp{}, f.limit
	f.received++
	if f.received <= 2 {
		limit = greetingBytesMax
	}
	f.extendDeadline()
	err := f.frames.Read(m, limit)
	if errors.Is(err, frames.ErrMalformed) {
		err = invalid("session: %v", err)
	}
	return m, err
}

func (f *frameStream) interruptWith(ctx context.Context) func() {
	stop := context.AfterFunc(ctx, func() { closeNow(f.conn) })
	return func() { stop() }
}
