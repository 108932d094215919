package mux

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/joulecloud/joule/internal/testkit"
)

func quietConfig() *yamux.Config {
	config := yamux.DefaultConfig()
	config.LogOutput = io.Discard
	return config
}

// slowConn doesn't finish closing before it is released, so yamux can't reach the streams.
type slowConn struct {
	net.Conn
	released chan struct{}
}

func (c slowConn) Close() error {
	<-c.released
	return c.Conn.Close()
}

// pair is a session on a slowConn, and its peer.
type pair struct {
	session *Session
	peer    *yamux.Session
}

func newPair(t *testing.T) pair {
	near, far := net.Pipe()
	conn := slowConn{near, make(chan struct{})}
	p := pair{testkit.Must(Client(conn, quietConfig())), testkit.Must(yamux.Server(far, quietConfig()))}
	t.Cleanup(func() {
		close(conn.released)
		testkit.NoError(t, p.session.Close(), p.peer.Close())
	})
	return p
}

func (s *Session) callsInProgress() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, calls := range s.calls {
		n += calls
	}
	return n
}

func inBackground(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func wantError(t *testing.T, what string, result <-chan error, want error) {
	t.Helper()
	testkit.Until(t, 10*time.Second, "the end of "+what, func() bool { return len(result) > 0 })
	if err := <-result; !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func readByte(stream io.Reader) error {
	_, err := stream.Read(make([]byte, 1))
	return err
}

func TestCallsEndBeforeTheConnectionHasClosed(t *testing.T) {
	for name, end := range map[string]func(pair) error{
		"this side closes": func(p pair) error { return p.session.Close() },
		"the peer closes":  func(p pair) error { return p.peer.Close() },
		"yamux gives up":   func(p pair) error { return p.session.inner.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			opened := testkit.Must(p.session.OpenStream())
			testkit.Must(p.peer.OpenStream())
			accepted := testkit.Must(p.session.AcceptStream())
			window := make([]byte, quietConfig().MaxStreamWindowSize)
			testkit.Must(opened.Write(window))

			write := inBackground(func() error {
				_, err := opened.Write([]byte("beyond the window"))
				return err
			})
			read := inBackground(func() error { return readByte(opened) })
			otherRead := inBackground(func() error { return readByte(accepted) })
			testkit.Until(t, 10*time.Second, "three calls", func() bool { return p.session.callsInProgress() == 3 })
			inBackground(func() error { return end(p) })

			wantError(t, "a write", write, yamux.ErrStreamClosed)
			wantError(t, "a read", read, io.EOF)
			wantError(t, "a read of an accepted stream", otherRead, io.EOF)
			testkit.NoError(t, opened.SetDeadline(time.Time{}))
			wantError(t, "a later read", inBackground(func() error { return readByte(opened) }), io.EOF)
			if len(p.session.calls) > 0 {
				t.Errorf("the session still lists %d streams", len(p.session.calls))
			}
		})
	}
}

// The closing goroutine can be preempted, so the deadlines must be set before yamux learns of a broken connection.
func TestABrokenConnectionInterruptsCallsAtOnce(t *testing.T) {
	for name, call := range map[string]func(watchedConn, []byte) (int, error){"read": watchedConn.Read, "write": watchedConn.Write} {
		near, far := net.Pipe()
		testkit.NoError(t, far.Close())
		conn := watchedConn{near, &Session{}}
		_, err := call(conn, []byte{0})
		if err == nil || !conn.session.IsClosed() {
			t.Errorf("a %s returned %v, and the calls weren't interrupted", name, err)
		}
	}
}

// awaitCallOf waits until a goroutine is inside a method. A test that holds the session's lock keeps it there.
func awaitCallOf(t *testing.T, method string) {
	t.Helper()
	stacks := make([]byte, 1<<20)
	testkit.Until(t, 10*time.Second, "a call of "+method, func() bool {
		n := runtime.Stack(stacks, true)
		return bytes.Contains(stacks[:n], []byte(")."+method+"("))
	})
}

// Blocked calls spin from the moment that yamux closes, so Close must set their deadlines first.
func TestCloseInterruptsCallsBeforeYamuxCloses(t *testing.T) {
	session := newPair(t).session
	session.mu.Lock()
	defer session.mu.Unlock()
	inBackground(session.Close)
	awaitCallOf(t, "interruptCalls")
	if session.inner.IsClosed() {
		t.Error("yamux has closed before the calls were interrupted")
	}
}

func TestDataThatArrivesWithTheInterruptionIsRead(t *testing.T) {
	p := newPair(t)
	sender := testkit.Must(p.peer.OpenStream())
	stream := testkit.Must(p.session.AcceptStream())
	var got []byte
	read := inBackground(func() (err error) {
		got, err = io.ReadAll(stream)
		return err
	})
	testkit.Until(t, 10*time.Second, "the read", func() bool { return p.session.callsInProgress() == 1 })

	// This does what interruptCalls does, but data arrives after yamux has returned the timeout.
	func() {
		p.session.mu.Lock()
		defer p.session.mu.Unlock()
		p.session.closed = true
		testkit.NoError(t, stream.SetDeadline(longAgo))
		awaitCallOf(t, "wasInterrupted")
		testkit.Must(sender.Write([]byte("last words")))
		testkit.NoError(t, p.peer.GoAway()) // the pipe takes this frame only once the data is in the stream's buffer
	}()

	wantError(t, "the read", read, nil)
	if string(got) != "last words" {
		t.Errorf("got %q", got)
	}
}

func TestReceivedDataOutlastsTheSession(t *testing.T) {
	p := newPair(t)
	sender := testkit.Must(p.peer.OpenStream())
	stream := testkit.Must(p.session.AcceptStream())
	testkit.Must(sender.Write([]byte("last words")))
	testkit.NoError(t, p.peer.Close())
	<-p.session.CloseChan()
	if got := testkit.Must(io.ReadAll(stream)); string(got) != "last words" {
		t.Errorf("got %q", got)
	}
}

// A caller closes its stream when a read fails. The peer must not take that for the end of a whole answer.
func TestAnInterruptedStreamSendsNoCleanEnd(t *testing.T) {
	p := newPair(t)
	stream := testkit.Must(p.session.OpenStream())
	atPeer := testkit.Must(p.peer.AcceptStream())
	p.session.interruptCalls()
	_ = stream.Close()      // returns once its frame is sent, or refused
	_, _ = p.session.Ping() // returns once the peer has handled all earlier frames, or fails
	testkit.NoError(t, atPeer.SetReadDeadline(time.Now()))
	if err := readByte(atPeer); !errors.Is(err, yamux.ErrTimeout) {
		t.Errorf("the peer's read returned %v, want it to wait", err)
	}
}

func TestTheCallersDeadlineIsATimeout(t *testing.T) {
	stream := testkit.Must(newPair(t).session.OpenStream())
	testkit.NoError(t, stream.SetReadDeadline(time.Now()))
	if err := readByte(stream); !errors.Is(err, yamux.ErrTimeout) {
		t.Errorf("got %v, want a timeout", err)
	}
}

func TestAStreamHasItsConnectionsAddress(t *testing.T) {
	stream := testkit.Must(newPair(t).session.OpenStream())
	if got := stream.RemoteAddr().Network(); got != "pipe" {
		t.Errorf("got an address of the network %q, want pipe", got)
	}
}

// BenchmarkClose closes a session whose streams all wait for data, with this package and with yamux alone.
func BenchmarkClose(b *testing.B) {
	for _, streams := range []int{10, 100} {
		b.Run(fmt.Sprint("mux/", streams), func(b *testing.B) {
			benchmarkClose(b, streams, func(conn net.Conn) (io.Closer, func() io.Reader) {
				s := testkit.Must(Client(conn, quietConfig()))
				return s, func() io.Reader { return testkit.Must(s.OpenStream()) }
			})
		})
		b.Run(fmt.Sprint("yamux/", streams), func(b *testing.B) {
			benchmarkClose(b, streams, func(conn net.Conn) (io.Closer, func() io.Reader) {
				s := testkit.Must(yamux.Client(conn, quietConfig()))
				return s, func() io.Reader { return testkit.Must(s.OpenStream()) }
			})
		})
	}
}

func benchmarkClose(b *testing.B, streams int, start func(net.Conn) (session io.Closer, open func() io.Reader)) {
	for b.Loop() {
		b.StopTimer()
		near, far := net.Pipe()
		peer := testkit.Must(yamux.Server(far, quietConfig()))
		session, open := start(near)
		var readers sync.WaitGroup
		for range streams {
			stream := open()
			readers.Go(func() { _ = readByte(stream) })
			testkit.Must(peer.AcceptStream())
		}
		b.StartTimer()
		testkit.NoError(b, session.Close(), peer.Close())
		readers.Wait()
	}
}
