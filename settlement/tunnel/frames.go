package tunnel

import (
	"encoding/binary"
	"net"
	"sync"
	"time"

	"github.com/joulecloud/joule/keepalive"
)

// framed sends a frame of the carrier in one piece. The carrier writes its header first and
// then what is in it: two records of TLS and two calls of the kernel for each. Of windows it
// has its own word.
type framed struct {
	net.Conn
	room *room // for the windows of its streams
	mu   sync.Mutex
	held bool // the frame's header, in buf
	buf  []byte
}

// The carrier's header: version, type, flags, stream, length.
const (
	frameHeader   = 12
	frameOfData   = 0 // types
	frameOfWindow = 1
	flagReset     = 8
)

// reset has the other end hear that a stream is broken, for which the carrier has no call.
func (f *framed) reset(stream uint32) { f.tell(flagReset, stream, 0) }

// grant lets the other end send more.
func (f *framed) grant(stream, bytes uint32) { f.tell(0, stream, bytes) }

func (f *framed) tell(flag byte, stream, bytes uint32) {
	b := make([]byte, frameHeader)
	b[1], b[3] = frameOfWindow, flag
	binary.BigEndian.PutUint32(b[4:], stream)
	binary.BigEndian.PutUint32(b[8:], bytes)
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.Conn.Write(b) // else the whole connection is broken, which says the same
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
			return f.flags(b)
		}
		return f.Conn.Write(b)
	}
	f.held = false
	f.buf = append(f.buf, b...)
	n, err := f.Conn.Write(f.buf)
	return max(n-frameHeader, 0), err
}

// flags sends a frame that tells of a stream's beginning or end without the window in it.
func (f *framed) flags(b []byte) (int, error) {
	if binary.BigEndian.Uint16(b[2:]) == 0 {
		return len(b), nil
	}
	f.buf = append(f.buf[:0], b...)
	clear(f.buf[8:])
	return f.Conn.Write(f.buf)
}
