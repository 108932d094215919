package keepalive

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitRetransmits covers a connection with unacknowledged data, on which TCP sends no probes.
func limitRetransmits(_, _ string, c syscall.RawConn) error {
	var setErr error
	err := c.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(Limit.Milliseconds()))
	})
	return errors.Join(err, setErr)
}
