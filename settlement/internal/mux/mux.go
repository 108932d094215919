// Package mux wraps yamux, so that closing a session with many streams doesn't stall the process.
//
// In yamux 0.1.2, every blocked read or write spins from the moment that its session closes until the closing
// goroutine has reached its stream (hashicorp/yamux#176). The spinning goroutines starve the closing one, and all
// others, for 10 ms each. A stream whose deadline has passed leaves that loop, so this package sets the deadlines
// before yamux closes the session.
package mux

import (
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// Session is a yamux session.
type Session struct {
	inner *yamux.Session

	mu     sync.Mutex
	calls  map[*yamux.Stream]int // the reads and writes that are in progress
	closed bool
}

// Client starts the client's side of a session.
func Client(conn net.Conn, config *yamux.Config) (*Session, error) {
	return start(yamux.Client, conn, config)
}

// Server starts the server's side of a session.
func Server(conn net.Conn, config *yamux.Config) (*Session, error) {
	return start(yamux.Server, conn, config)
}

func start(side func(io.ReadWriteCloser, *yamux.Config) (*yamux.Session, error), conn net.Conn, config *yamux.Config) (*Session, error) {
	s := &Session{calls: map[*yamux.Stream]int{}}
	session, err := side(watchedConn{conn, s}, config)
	if err != nil {
		return nil, err
	}
	s.inner = session
	return s, nil
}

// watchedConn is a session's connection. yamux closes the session when a read or write of it fails.
type watchedConn struct {
	net.Conn
	session *Session
}

func (c watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 && err != nil { // otherwise yamux still has data to deliver
		c.session.interruptCalls()
	}
	return n, err
}

func (c watchedConn) Write(b []byte) (int, error) {
	if c.session.IsClosed() { // an interrupted caller closes its stream, which would make half an answer look whole
		return 0, yamux.ErrSessionShutdown
	}
	n, err := c.Conn.Write(b)
	if err != nil {
		c.session.interruptCalls()
	}
	return n, err
}

// Close covers the other causes, such as a missed ping. yamux calls it just after the streams have begun to spin.
func (c watchedConn) Close() error {
	c.session.interruptCalls()
	return c.Conn.Close()
}

// Close ends the session and its streams.
func (s *Session) Close() error {
	s.interruptCalls()
	return s.inner.Close()
}

// CloseChan is closed when the session ends.
func (s *Session) CloseChan() <-chan struct{} { return s.inner.CloseChan() }

// NumStreams counts the open streams.
func (s *Session) NumStreams() int { return s.inner.NumStreams() }

// GoAway tells the other side to open no more streams.
func (s *Session) GoAway() error { return s.inner.GoAway() }

// Ping measures a round trip.
func (s *Session) Ping() (time.Duration, error) { return s.inner.Ping() }

// IsClosed reports whether the session has closed, or is about to.
func (s *Session) IsClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

var longAgo = time.Unix(1, 0)

func (s *Session) interruptCalls() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for stream := range s.calls {
		_ = stream.SetDeadline(longAgo) // never fails
	}
}

func (s *Session) beginCall(stream *yamux.Stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[stream]++
	if s.closed {
		_ = stream.SetDeadline(longAgo) // never fails
	}
}

func (s *Session) endCall(stream *yamux.Stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[stream]--
	if s.calls[stream] == 0 {
		delete(s.calls, stream)
	}
}

// OpenStream opens a stream to the other side.
func (s *Session) OpenStream() (*Stream, error) {
	stream, err := s.inner.OpenStream()
	if err != nil {
		return nil, err
	}
	return &Stream{stream, s}, nil
}

// AcceptStream waits for a stream that the other side has opened.
func (s *Session) AcceptStream() (*Stream, error) {
	stream, err := s.inner.AcceptStream()
	if err != nil {
		return nil, err
	}
	return &Stream{stream, s}, nil
}

// Stream is a yamux stream. Once its session has closed, it returns the same errors as yamux.
type Stream struct {
	*yamux.Stream
	session *Session
}

func (s *Stream) Read(b []byte) (int, error) {
	s.session.beginCall(s.Stream)
	defer s.session.endCall(s.Stream)
	n, err := s.Stream.Read(b)
	if s.wasInterrupted(err) { // yamux may have chosen the deadline over data that had just arrived
		n, err = s.Stream.Read(b)
	}
	if s.wasInterrupted(err) {
		return n, io.EOF
	}
	return n, err
}

func (s *Stream) Write(b []byte) (int, error) {
	s.session.beginCall(s.Stream)
	defer s.session.endCall(s.Stream)
	n, err := s.Stream.Write(b)
	if s.wasInterrupted(err) {
		return n, yamux.ErrStreamClosed
	}
	return n, err
}

func (s *Stream) wasInterrupted(err error) bool {
	return errors.Is(err, yamux.ErrTimeout) && s.session.IsClosed()
}
