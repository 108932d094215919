package tunnel

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/internal/mux"
)

const (
	// handshakeWait bounds what comes before a connection's first stream.
	handshakeWait = 10 * time.Second
	// headerWait bounds a stream's header, which comes in one piece with it.
	headerWait = 5 * time.Second
	// streamsMax bounds the streams of one connection.
	streamsMax = 8192
)

// Uplink is a host's connection to a gateway. It is safe for concurrent use.
type Uplink struct {
	session  *mux.Session
	wire     *framed
	incoming chan incoming
	done     sync.WaitGroup
}

// Request says what a stream is for. Answer it with Take or Refuse, once, before anything
// else is done with the stream.
type Request struct {
	Header
	conn net.Conn
}

type incoming struct {
	Request
	conn net.Conn
}

// Take accepts the stream; the gateway then sends the user's bytes.
func (r Request) Take() error { return writeAnswer(r.conn, accepted, "") }

// Refuse ends the stream; the gateway tries another host. message is for the log of the
// gateway and tells no secrets.
func (r Request) Refuse(why Reason, message string) error {
	if why == accepted {
		why = NotRunning
	}
	err := writeAnswer(r.conn, why, message)
	if cerr := r.conn.Close(); err == nil {
		err = cerr
	}
	return err
}

// Dial connects a host to the gateway at addr ("host:port"). *Refused: the gateway said no.
func Dial(ctx context.Context, addr string, gateway ed25519.PublicKey, host ed25519.PrivateKey) (*Uplink, error) {
	fail := func(err error) (*Uplink, error) { return nil, fmt.Errorf("gateway %s: %w", addr, err) }
	cfg, err := hostTLS(host, gateway)
	if err != nil {
		return fail(err)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	raw, err := keepalive.DialProxied(ctx, new(net.Dialer).DialContext, addr)
	if err != nil {
		return fail(err)
	}
	u, err := newUplink(ctx, raw, cfg)
	if err != nil {
		return fail(err)
	}
	return u, nil
}

// newUplink does the handshake on a connection to a gateway. It closes the connection if that fails.
func newUplink(ctx context.Context, raw net.Conn, cfg *tls.Config) (*Uplink, error) {
	c := tls.Client(&corked{Conn: raw}, cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	// The gateway first answers whether it accepts this host.
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	err := readAnswer(c)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	wire := newFramed(c, newBudget(connectionBudget, nil))
	session, err := mux.Server(wire, carrierConfig(hostCloseWait))
	if err != nil {
		_ = wire.Close()
		return nil, err
	}
	u := &Uplink{session: session, wire: wire, incoming: make(chan incoming)}
	u.done.Go(u.serve)
	return u, nil
}

// serve accepts the gateway's streams until the session ends. It reads each request in its
// own goroutine, so that a slow stream delays no other.
func (u *Uplink) serve() {
	for {
		s, err := u.session.AcceptStream()
		if err != nil {
			return
		}
		u.done.Go(func() { u.readRequest(newConn(s, u.session, u.wire)) })
	}
}

// readRequest reads a new stream's header and hands the stream to Accept.
func (u *Uplink) readRequest(c *conn) {
	r := Request{conn: c}
	if u.session.NumStreams() > streamsMax {
		_ = r.Refuse(TooMany, fmt.Sprintf("at most %d streams", streamsMax))
		return
	}
	_ = c.SetReadDeadline(time.Now().Add(headerWait))
	var err error
	if r.Header, err = readHeader(c); err != nil {
		_ = r.Refuse(BadHeader, err.Error())
		return
	}
	_ = c.SetReadDeadline(time.Time{})
	select {
	case u.incoming <- incoming{r, c}:
	case <-u.session.CloseChan():
	}
}

// Accept returns the next stream. Answer its request before reading or writing. An error
// means that the connection is over; so are its streams then.
//
// A stream's end, io.EOF, says that nobody waits for the task's answer any more: close its
// connection at once, so that it stops working for nobody.
func (u *Uplink) Accept() (Request, net.Conn, error) {
	select {
	case a := <-u.incoming:
		return a.Request, a.conn, nil
	case <-u.session.CloseChan():
		return Request{}, nil, fmt.Errorf("connection to the gateway: %w", net.ErrClosed)
	}
}

// Leave asks the gateway to open no more streams here; those that are open go on. Accept
// still returns what it had opened before it heard of it.
func (u *Uplink) Leave() error { return u.session.GoAway() }

// Streams is how many are open.
func (u *Uplink) Streams() int { return u.session.NumStreams() }

// Done is closed once the connection is over.
func (u *Uplink) Done() <-chan struct{} { return u.session.CloseChan() }

// Close ends the connection and its streams.
func (u *Uplink) Close() error {
	err := u.session.Close()
	u.done.Wait()
	return err
}
