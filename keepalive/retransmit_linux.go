package keepalive

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitRetransmits sets TCP_USER_TIMEOUT, since TCP sends no keepalive probes while data is
// unacknowledged.
func limitRetransmits(_, _ string, c syscall.RawConn) error {
	var setErr error
	err := c.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(Limit.Milliseconds()))
	})
	return errors.Join(err, setErr)
}
