// Package frames carries a host's session directly over TLS, on the API's port. A frame is a
// message's length as four bytes, big-endian, and then the message in protobuf. HTTP/2 would take
// several goroutines for each heartbeat.
package frames

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Protocol is the name by which both sides agree on frames in the TLS handshake (ALPN).
const Protocol = "joule-session/1"

const (
	headerBytes = 4
	bufferBytes = 512 // kept for each direction; larger messages get their own
)

// The errors of this package.
var (
	ErrNotOffered = errors.New("the server doesn't offer " + Protocol)
	ErrMalformed  = errors.New("malformed frame")
)

// Conn reads and writes frames. One goroutine may read while another writes.
type Conn struct {
	conn io.Writer
	in   *bufio.Reader
	out  []byte
}

// New wraps a connection.
func New(conn io.ReadWriter) *Conn {
	return &Conn{conn, bufio.NewReaderSize(conn, bufferBytes), make([]byte, headerBytes, bufferBytes)}
}

// Write sends a message in one write.
func (c *Conn) Write(m proto.Message) error {
	b, err := proto.MarshalOptions{}.MarshalAppend(c.out, m)
	if err == nil {
		binary.BigEndian.PutUint32(b, uint32(len(b)-headerBytes))
		_, err = c.conn.Write(b)
	}
	return err
}

// Read receives a message of at most limit bytes. It returns io.EOF if the connection ends between two.
func (c *Conn) Read(m proto.Message, limit int) error {
	b, err := c.in.Peek(headerBytes)
	if err != nil {
		return err
	}
	n := int64(binary.BigEndian.Uint32(b))
	_, _ = c.in.Discard(headerBytes)
	switch {
	case n > int64(limit):
		return fmt.Errorf("%w: want at most %d bytes, got %d", ErrMalformed, limit, n)
	case n <= bufferBytes:
		b, err = c.in.Peek(int(n))
		_, _ = c.in.Discard(len(b))
	default: // memory grows with what arrives, not with what is announced
		b, err = io.ReadAll(io.LimitReader(c.in, n))
	}
	if int64(len(b)) < n {
		if err == nil || errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		return err
	}
	if err := proto.Unmarshal(b, m); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return nil
}

// Client is a host's end.
type Client struct{ conn *Conn }

// Handshake speaks TLS to the server of this name. The caller closes conn in any case. With
// ErrNotOffered, the server is of an older version or behind a proxy that ends TLS.
func Handshake(ctx context.Context, conn net.Conn, config *tls.Config, server string) (Client, error) {
	config = config.Clone()
	config.ServerName, config.NextProtos = server, []string{Protocol, "h2"}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return Client{}, err
	}
	if secure.ConnectionState().NegotiatedProtocol != Protocol {
		return Client{}, ErrNotOffered
	}
	return Client{New(secure)}, nil
}

// Send sends a message.
func (c Client) Send(m *joulev1.SessionUp) error { return c.conn.Write(m) }

// Receive returns the server's next message.
func (c Client) Receive() (*joulev1.SessionDown, error) {
	m := &joulev1.SessionDown{}
	return m, c.conn.Read(m, 16<<20)
}
