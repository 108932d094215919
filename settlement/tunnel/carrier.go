package tunnel

import (
	"errors"
	"io"
	"log"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/internal/mux"
)

const (
	// pieceBytes is the most that a stream sends before another gets a turn. With its header it
	// fills a batch.
	pieceBytes = batchBytes - frameHeader
	// backlog is how many streams may wait for the other end at once.
	backlog = 256
	// writeWait bounds one write, and the answer to a ping, on a slow line. A dead line is
	// noticed sooner: see framed.Read.
	writeWait = 30 * time.Second
	// gatewayCloseWait is how long a gateway waits for the host to close its side of a stream,
	// before it resets the stream. A host waits much longer: a reset discards the end of an
	// answer that a slow user hasn't read yet, and a gateway may let users pause for an hour.
	gatewayCloseWait = 30 * time.Second
	hostCloseWait    = 2 * time.Hour
)

func carrierConfig(closeWait time.Duration) *yamux.Config {
	return &yamux.Config{AcceptBacklog: backlog, EnableKeepAlive: true, KeepAliveInterval: keepalive.Idle, ConnectionWriteTimeout: writeWait,
		MaxStreamWindowSize: 2 * windowMax, // above what window grants: the carrier counts in halves
		StreamCloseTimeout:  closeWait,
		StreamOpenTimeout:   0,                          // it would close the connection, with every other stream
		Logger:              log.New(io.Discard, "", 0)} // what goes wrong is returned as well
}

// conn is a yamux stream with aborts and an adaptive receive window.
type conn struct {
	*mux.Stream
	session  *mux.Session
	wire     *framed
	ackReset sync.Once // acknowledges the other end's abort once
	closed   sync.Once
	window   window
}

func newConn(s *mux.Stream, session *mux.Session, wire *framed) *conn {
	return &conn{Stream: s, session: session, wire: wire, window: window{size: windowFirst, granted: windowFirst}}
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.window.close(c.wire.budget)
	// If the other end has aborted the stream, the carrier's Close sends nothing. A read sends
	// the acknowledgement that the other end waits for, and returns once that end has closed.
	defer c.closed.Do(func() { go func() { _, _ = c.Read(nil) }() })
	return c.Stream.Close()
}

// Abort resets a stream, so that the other end reads an error instead of a clean end. Other
// kinds of connection are just closed.
func Abort(c net.Conn) {
	if s, ok := c.(*conn); ok {
		s.wire.reset(s.StreamID())
	}
	_ = c.Close()
}

// Read returns io.EOF only if the other end has closed the stream. yamux also returns it
// for a broken connection, which would make a truncated answer look complete.
func (c *conn) Read(b []byte) (int, error) {
	began := time.Now()
	n, err := c.Stream.Read(b)
	if errors.Is(err, io.EOF) && c.session.IsClosed() {
		err = io.ErrUnexpectedEOF
	}
	if errors.Is(err, yamux.ErrConnectionReset) {
		c.ackReset.Do(func() { c.wire.reset(c.StreamID()) }) // the other end keeps the stream until this arrives
	}
	if n > 0 {
		if more := c.window.consume(n, time.Since(began), n < len(b), c.wire.budget); more > 0 {
			c.wire.grant(c.StreamID(), more)
		}
	}
	return n, err
}

// Shrink frees an idle stream's receive buffer, if that may have grown.
func (c *conn) Shrink() {
	if c.window.shouldShrink() {
		c.Stream.Shrink()
	}
}

// Write sends in pieces, so that a large one neither holds up other streams nor takes
// longer than the carrier allows.
func (c *conn) Write(b []byte) (int, error) {
	total := 0
	for {
		n, err := c.Stream.Write(b[:min(len(b), pieceBytes)])
		total += n
		b = b[n:]
		if err != nil || len(b) == 0 {
			return total, err
		}
	}
}

var _ net.Conn = (*conn)(nil)
