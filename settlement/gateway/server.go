package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/joulecloud/joule/internal/pending"
)

// NewServer returns the server that users come to. Give it listeners, or TLS.
func NewServer(l Limits, h http.Handler, log *slog.Logger) *http.Server {
	s := &http.Server{Handler: withBodyDeadline(h, l.Stall), Protocols: new(http.Protocols), MaxHeaderBytes: l.HeaderBytes, ReadHeaderTimeout: l.HeaderTime, IdleTimeout: l.Idle,
		HTTP2: &http.HTTP2Config{WriteByteTimeout: l.Stall}, ConnContext: probeByTCP,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)} // clients' errors aren't the operator's
	s.MaxHeaderValueCount = l.HeaderBytes // only their size is limited, where Go would also refuse more than 500
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	return s
}

// withBodyDeadline ends an HTTP/1 connection whose request was answered here, and whose body doesn't come.
// An upload to a task sets its own deadlines.
func withBodyDeadline(h http.Handler, stall time.Duration) http.Handler {
	limited := pending.BodyDeadline(h, stall)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 1 {
			limited.ServeHTTP(w, r)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// probeByTCP has the kernel notice within 30 seconds that a silent client is gone. HTTP/2's
// pings can't be used for that: a program that waits for a pipe or a disk doesn't answer them.
func probeByTCP(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3})
	}
	return ctx
}
