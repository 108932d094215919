package tunnel

import (
	"encoding/binary"
	"net"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/keepalive"
)

// framed sits between yamux and TLS. It joins a frame's header and payload, which yamux
// writes separately, and sends frames in batches. It also replaces yamux's window updates with
// those of window.
type framed struct {
	net.Conn
	budget *budget // for the windows of its streams
	out    *batcher

	// Only yamux's sending goroutine uses these.
	header [frameHeader]byte
	held   bool // header waits for its payload

	extended time.Time // when the reading goroutine last set its deadline

	heard atomic.Bool // see Uplink.Heard
}

func newFramed(c net.Conn, budget *budget) *framed {
	return &framed{Conn: c, budget: budget, out: newBatcher(c)}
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
	var b [frameHeader]byte
	b[1], b[3] = frameOfWindow, flag
	binary.BigEndian.PutUint32(b[4:], stream)
	binary.BigEndian.PutUint32(b[8:], bytes)
	_ = f.out.add(b[:], nil) // a failed write breaks every stream anyway
}

// Read fails once nothing has arrived for keepalive.Limit, which ends the connection. A
// living one is never silent for so long, since the carrier pings.
func (f *framed) Read(b []byte) (int, error) {
	const slack = 100 * time.Millisecond // setting a deadline costs more than reading the clock
	if time.Since(f.extended) > slack {
		f.extended = time.Now()
		_ = f.SetReadDeadline(f.extended.Add(keepalive.Limit)) // fails only if the read does too
	}
	n, err := f.Conn.Read(b)
	f.heard.Store(true)
	return n, err
}

func (f *framed) Write(b []byte) (int, error) {
	var err error
	switch {
	case f.held:
		f.held = false
		err = f.out.add(f.header[:], b)
	case len(b) == frameHeader && b[1] == frameOfData && binary.BigEndian.Uint32(b[8:]) > 0:
		f.header, f.held = [frameHeader]byte(b), true
	case len(b) == frameHeader && b[1] == frameOfWindow:
		err = f.writeFlagsOnly([frameHeader]byte(b))
	default:
		err = f.out.add(b, nil)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// writeFlagsOnly forwards a yamux window frame with its increment cleared, for the sake of
// its flags (SYN, FIN). It drops one without flags.
func (f *framed) writeFlagsOnly(frame [frameHeader]byte) error {
	if binary.BigEndian.Uint16(frame[2:]) == 0 {
		return nil
	}
	clear(frame[8:])
	return f.out.add(frame[:], nil)
}

func (f *framed) Close() error { return f.out.close() }
