package frames

import (
	"context"
	"net"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

const (
	// acceptsPerCore is how many new connections a second get a TLS handshake, which with a host's proof
	// takes about half a millisecond. Thousands at once would starve heartbeats and Raft.
	acceptsPerCore = 500
	acceptBurst    = 200
	// queuedMax is the wait in the kernel's queue after which a host is about to give up.
	queuedMax = 2500 * time.Millisecond
)

// pacedListener keeps a storm of connections from taking all processor time. The rest wait in the
// kernel's queue.
type pacedListener struct {
	*net.TCPListener
	pace *rate.Limiter
}

func paced(ln net.Listener) net.Listener {
	return pacedListener{ln.(*net.TCPListener), rate.NewLimiter(rate.Limit(acceptsPerCore*runtime.GOMAXPROCS(0)), acceptBurst)}
}

// Accept implements net.Listener.
func (l pacedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.AcceptTCP()
		switch {
		case err != nil:
			return nil, err
		case l.pace.Tokens() < acceptBurst/2 && queuedFor(conn) > queuedMax: // its handshake would be in vain
			_ = conn.Close()
		default:
			return conn, l.pace.Wait(context.Background())
		}
	}
}

// queuedFor returns how long ago the client last sent something.
func queuedFor(conn *net.TCPConn) (d time.Duration) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				d = time.Duration(info.Last_data_recv) * time.Millisecond
			}
		})
	}
	return d
}
