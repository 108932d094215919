package tunnel

import (
	"encoding/binary"
	"net"
	"sync"
	"time"

	"github.com/joulecloud/joule/keepalive"
)

// framed sits between yamux and TLS. It joins a frame's header and payload, which yamux
// writes separately, into one write. It also replaces yamux's window updates with those of
// window.
type framed struct {
	net.Conn
	budget *budget // for the windows of its streams
	mu     sync.Mutex
	held   bool // buf has a header that waits for its payload
	buf    []byte
}

// The carrier's header: version, type, flags, stream, length.
const (
	frameHeader   = 12
	frameOfData   = 0 // types
	frameOfWindow = 1
	flagReset     = 8
)

// reset sends a stream reset, for which yamux has no method.
func (f *framed) reset(stream uint32) { f.writeControl(flagReset, stream, 0) }

// grant sends a window update.
func (f *framed) grant(stream, bytes uint32) { f.writeControl(0, stream, bytes) }

func (f *framed) writeControl(flag byte, stream, bytes uint32) {
	b := make([]byte, frameHeader)
	b[1], b[3] = frameOfWindow, flag
	binary.BigEndian.PutUint32(b[4:], stream)
	binary.BigEndian.PutUint32(b[8:], bytes)
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.Conn.Write(b) // a failed write breaks every stream anyway
}

// Read fails once nothing has arrived for keepalive.Limit, which ends the connection. A
// living one is never silent for so long, since the carrier pings.
func (f *framed) Read(b []byte) (int, error) {
	_ = f.SetReadDeadline(time.Now().Add(keepalive.Limit)) // fails only if the read does too
	return f.Conn.Read(b)
}

func (f *framed) Write(b []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.held {
		if len(b) == frameHeader && b[1] == frameOfData && binary.BigEndian.Uint32(b[8:]) > 0 {
			f.buf, f.held = append(f.buf[:0], b...), true
			return len(b), nil
		}
		if len(b) == frameHeader && b[1] == frameOfWindow {
			return f.writeFlagsOnly(b)
		}
		return f.Conn.Write(b)
	}
	f.held = false
	f.buf = append(f.buf, b...)
	n, err := f.Conn.Write(f.buf)
	return max(n-frameHeader, 0), err
}

// writeFlagsOnly forwards a yamux window frame with its increment cleared, for the sake of
// its flags (SYN, FIN). It drops one without flags.
func (f *framed) writeFlagsOnly(b []byte) (int, error) {
	if binary.BigEndian.Uint16(b[2:]) == 0 {
		return len(b), nil
	}
	f.buf = append(f.buf[:0], b...)
	clear(f.buf[8:])
	return f.Conn.Write(f.buf)
}
