package gateway

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// upload wraps a request's body. It counts bytes, and times out a client that stalls in a
// body of declared length. Bodies without a length may pause for any time, as gRPC streams
// do.
type upload struct {
	io.ReadCloser
	svc         *service
	control     *http.ResponseController
	stall       time.Duration
	timed       bool
	multiplexed bool // HTTP/2: an unread rest can't be mistaken for the next request

	mu        sync.Mutex
	since     time.Time // when the pending read began; zero: there is none
	timedOut  bool
	ended     bool
	abandoned bool // the handler has returned
}

func (u *upload) Read(p []byte) (int, error) {
	if !u.begin() {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := u.ReadCloser.Read(p)
	u.svc.counts.in.Add(uint64(n))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.timedOut = u.readOverdue()
	u.since = time.Time{}
	u.ended = u.ended || errors.Is(err, io.EOF)
	if u.timed && !u.abandoned {
		_ = u.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// Close does nothing; the abandon method closes the client's body, with a deadline. ReverseProxy calls Close before
// the answer is flushed, and closing an HTTP/1 body reads its rest. A client that stalls would keep its handler for ever.
func (u *upload) Close() error { return nil }

func (u *upload) begin() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.abandoned {
		return false
	}
	u.since = time.Now()
	switch {
	case u.timed:
		_ = u.control.SetReadDeadline(u.since.Add(u.stall))
	case !u.multiplexed: // a stream may pause for as long as it likes
		_ = u.control.SetReadDeadline(time.Time{})
	}
	return true
}

// readOverdue reports whether the pending read has passed the stall limit; mu is held.
func (u *upload) readOverdue() bool {
	return u.timed && !u.since.IsZero() && time.Since(u.since) >= u.stall
}

// stalled reports whether the client has timed out, or is about to.
func (u *upload) stalled() bool {
	if u == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.timedOut || u.readOverdue()
}

// complete reports whether the whole body has arrived.
func (u *upload) complete() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.ended
}

// abandon ends the upload, and must be called before the handler returns. A read that is
// still pending must not touch control afterwards, because the server reuses it for other
// requests.
func (u *upload) abandon() {
	u.mu.Lock()
	u.abandoned = true
	ended := u.ended
	u.mu.Unlock()
	if !ended && !u.multiplexed { // over HTTP/1, Close reads some of the rest
		_ = u.control.SetReadDeadline(time.Now().Add(abandonWait))
	}
	_ = u.ReadCloser.Close()
}

const abandonWait = 200 * time.Millisecond

// download wraps the response writer. It counts bytes, and times out a client that stops
// reading. The timeout runs only during writes, so a task may take any time to answer.
type download struct {
	http.ResponseWriter
	svc      *service
	control  *http.ResponseController
	stall    time.Duration
	up       *upload // of the same request; nil: it has no body
	panics   *panics
	began    bool
	empty    bool // the answer has no body
	hijacked bool

	multiplexed bool      // the connection has other answers, too
	until       time.Time // the write deadline; zero: not set
}

// WriteHeader marks an HTTP/1 connection for closing if the response begins before the
// request's body has ended. Otherwise the rest of the body could be parsed as the next
// request.
func (d *download) WriteHeader(status int) {
	if status < http.StatusOK {
		defer d.panics.catch(nil) // interim answers come from the transport's goroutine
	} else if _, ok := d.Header()["Content-Type"]; !ok {
		d.Header()["Content-Type"] = nil // keeps net/http from guessing one
	}
	if d.up != nil && !d.up.multiplexed && !d.up.complete() && status >= http.StatusOK {
		d.Header().Set("Connection", "close")
	}
	d.began = d.began || status >= http.StatusOK
	d.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController find what is below.
func (d *download) Unwrap() http.ResponseWriter { return d.ResponseWriter }

// extendDeadline sets the write deadline to one stall limit from now.
func (d *download) extendDeadline() {
	if now := time.Now(); d.until.Sub(now) < d.stall-d.stall/8 { // setting it costs more than looking at the clock
		d.until = now.Add(d.stall)
		_ = d.control.SetWriteDeadline(d.until)
	}
}

// clearDeadline removes an HTTP/2 stream's write deadline, which would reset the stream
// even between writes. In HTTP/1 it matters only to the next write, which sets a new one.
func (d *download) clearDeadline() {
	if d.multiplexed {
		d.until = time.Time{}
		_ = d.control.SetWriteDeadline(d.until)
	}
}

func (d *download) Write(p []byte) (int, error) {
	d.extendDeadline()
	defer d.clearDeadline()
	n, err := d.ResponseWriter.Write(p)
	d.svc.counts.out.Add(uint64(n))
	return n, err
}

// FlushError is what http.ResponseController calls. It leaves an empty answer to the end of
// the handler, because a gRPC status in the headers counts only if they also end the stream.
func (d *download) FlushError() (err error) {
	defer d.panics.catch(&err)
	if d.empty && d.multiplexed {
		return nil
	}
	d.extendDeadline()
	defer d.clearDeadline()
	return d.control.Flush()
}

// finish ends the request's use of the client's connection.
func (d *download) finish() {
	if d.up != nil {
		defer d.up.abandon()
	}
	if d.multiplexed || d.hijacked {
		return
	}
	if d.began && d.up != nil && !d.up.complete() {
		_ = d.FlushError() // the answer doesn't wait for the rest of the request
	}
	d.extendDeadline() // for what is still to be sent
}

// Hijack is for protocols such as WebSocket.
func (d *download) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, rw, err := d.control.Hijack()
	if err != nil {
		return nil, nil, err
	}
	d.hijacked = true
	return &hijacked{c, d.svc, d.panics}, rw, nil
}

// hijacked counts the bytes of an upgraded connection. It has no CloseWrite, so the
// client's side closes fully when the task's side does.
type hijacked struct {
	net.Conn
	svc    *service
	panics *panics
}

func (c *hijacked) Read(p []byte) (_ int, err error) {
	defer c.panics.catch(&err)
	n, err := c.Conn.Read(p)
	c.svc.counts.in.Add(uint64(n))
	return n, err
}

func (c *hijacked) Write(p []byte) (_ int, err error) {
	defer c.panics.catch(&err)
	n, err := c.Conn.Write(p)
	c.svc.counts.out.Add(uint64(n))
	return n, err
}
