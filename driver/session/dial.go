package session

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// dialEvery is the interval between parallel connection attempts. The kernel retransmits a
	// SYN only after 1, 3 and 7 s, which would detect a recovered network late.
	dialEvery = 500 * time.Millisecond
	dialMax   = 5 * time.Second
)

var dialer = net.Dialer{Control: setLinearTimeouts}

// setLinearTimeouts makes the kernel's first retransmissions linear instead of exponential,
// since only a heartbeat is in flight.
func setLinearTimeouts(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1) // it works without, too
	})
}

// dial starts a connection attempt every dialEvery, and returns the first result.
func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, dialMax, errors.New("connecting took too long"))
	defer cancel()
	type outcome struct {
		conn net.Conn
		err  error
	}
	out := make(chan outcome)
	retry := time.NewTicker(dialEvery)
	defer retry.Stop()
	for {
		go func() {
			conn, err := dialer.DialContext(ctx, network, addr)
			select {
			case out <- outcome{conn, err}:
			case <-ctx.Done():
				if conn != nil {
					_ = conn.Close() // another was faster
				}
			}
		}()
		select {
		case o := <-out:
			return o.conn, o.err
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: network, Err: context.Cause(ctx)}
		case <-retry.C:
		}
	}
}

// isDialError reports whether a session failed while connecting, and so cost the server
// nothing.
func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
