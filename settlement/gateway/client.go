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

// upload is a request's body. It counts, and cuts off a client that says how much it sends
// and then doesn't. One that doesn't say may speak when it likes, as gRPC's streams do.
type upload struct {
	io.ReadCloser
	svc     *service
	control *http.ResponseController
	stall   time.Duration
	timed   bool
	alone   bool // what is left of it can't be taken for the next request

	mu    sync.Mutex
	since time.Time // when the read that goes on began; zero: none does
	late  bool      // the client was cut off
	ended bool
	left  bool // nobody wants the rest
}

func (u *upload) Read(p []byte) (int, error) {
	if !u.begin() {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := u.ReadCloser.Read(p)
	u.svc.counts.in.Add(uint64(n))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.late = u.stalls()
	u.since = time.Time{}
	u.ended = u.ended || errors.Is(err, io.EOF)
	if u.timed && !u.left {
		_ = u.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

func (u *upload) begin() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.left {
		return false
	}
	u.since = time.Now()
	if u.timed {
		_ = u.control.SetReadDeadline(u.since.Add(u.stall))
	}
	return true
}

// stalls says whether the client is too late; mu is held.
func (u *upload) stalls() bool { return u.timed && !u.since.IsZero() && time.Since(u.since) >= u.stall }

// stalled says whether the client was cut off, or is just being.
func (u *upload) stalled() bool {
	if u == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.late || u.stalls()
}

// whole says whether all of it has come.
func (u *upload) whole() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.ended
}

// leave must be called before the handler returns. A read may still be under way then, and
// must not use control any more: the server reuses what is behind it for other requests.
func (u *upload) leave() {
	u.mu.Lock()
	u.left = true
	ended := u.ended
	u.mu.Unlock()
	if !ended && !u.alone { // over HTTP/1, Close reads some of the rest
		_ = u.control.SetReadDeadline(time.Now().Add(leaveWait))
	}
	_ = u.Close()
}

const leaveWait = 200 * time.Millisecond

// download is where an answer goes. It counts, and cuts off a client that takes nothing.
// The time runs only while something is being sent: a task may think for as long as it
// likes.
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
	until       time.Time // the deadline of writes; zero: none that is known
}

// WriteHeader has the connection end with an answer that comes before the request's end:
// what the client still sends must never be taken for its next request.
func (d *download) WriteHeader(status int) {
	if status < http.StatusOK {
		defer d.panics.catch(nil) // interim answers come from the transport's goroutine
	} else if _, ok := d.Header()["Content-Type"]; !ok {
		d.Header()["Content-Type"] = nil // keeps net/http from guessing one
	}
	if d.up != nil && !d.up.alone && !d.up.whole() && status >= http.StatusOK {
		d.Header().Set("Connection", "close")
	}
	d.began = d.began || status >= http.StatusOK
	d.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController find what is below.
func (d *download) Unwrap() http.ResponseWriter { return d.ResponseWriter }

// hurry gives the client until a stall from now to take something.
func (d *download) hurry() {
	if now := time.Now(); d.until.Sub(now) < d.stall-d.stall/8 { // setting it costs more than looking at the clock
		d.until = now.Add(d.stall)
		_ = d.control.SetWriteDeadline(d.until)
	}
}

// rest ends the hurry. HTTP/2 breaks a stream off at its deadline, written to or not; a
// connection of HTTP/1 doesn't care before the next write, which has a new one.
func (d *download) rest() {
	if d.multiplexed {
		d.until = time.Time{}
		_ = d.control.SetWriteDeadline(d.until)
	}
}

func (d *download) Write(p []byte) (int, error) {
	d.hurry()
	defer d.rest()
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
	d.hurry()
	defer d.rest()
	return d.control.Flush()
}

// finish ends the request's use of the client's connection.
func (d *download) finish() {
	if d.up != nil {
		defer d.up.leave()
	}
	if d.multiplexed || d.hijacked {
		return
	}
	if d.began && d.up != nil && !d.up.whole() {
		_ = d.FlushError() // the answer doesn't wait for the rest of the request
	}
	d.hurry() // for what is still to be sent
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

// hijacked counts. It has no CloseWrite: when the task's end closes, the client's does, too,
// and doesn't wait for the client to say so.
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
