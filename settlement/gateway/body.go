package gateway

import (
	"errors"
	"io"
	"sync"
)

// replayBody buffers a request's body so that a retry can send it again. A separate
// goroutine reads from the client, so that a failed attempt needn't wait for a slow
// client's next part.
type replayBody struct {
	src    io.Reader
	owner  *customer
	limit  int
	panics *panics

	mu        sync.Mutex
	changed   sync.Cond // signals any change of the fields below
	reading   bool
	read      int    // bytes read from src
	kept      []byte // all of those bytes, unless discarded
	next      []byte // bytes read but not buffered, until the current reader takes them
	buf       []byte
	discarded bool
	committed bool // there will be no retry
	err       error
	reader    *attemptReader // of the current attempt
}

func newReplayBody(src io.Reader, owner *customer, most int) *replayBody {
	b := &replayBody{src: src, owner: owner, limit: most}
	b.changed.L = &b.mu
	return b
}

// newReader returns a reader that starts at the first byte, and invalidates the previous
// attempt's.
func (b *replayBody) newReader() *attemptReader {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reader = &attemptReader{b: b}
	b.changed.Broadcast()
	return b.reader
}

// replayable reports whether the body can still be sent from its first byte.
func (b *replayBody) replayable() bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.discarded || b.read == 0
}

// readError returns the error that reading from the client ended with, if any.
func (b *replayBody) readError() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if errors.Is(b.err, io.EOF) {
		return nil
	}
	return b.err
}

// commit rules out a retry. The buffer is freed once the current attempt has read it.
func (b *replayBody) commit() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.committed = true
	if b.reader == nil || b.reader.at == b.read {
		b.freeBuffer()
	}
}

// drop frees the buffer at once, read or not.
func (b *replayBody) drop() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.committed = true
	b.freeBuffer()
}

func (b *replayBody) freeBuffer() {
	b.owner.reserveBytes(-len(b.kept))
	b.kept, b.discarded = nil, true
}

// fill reads one part from the client, in its own goroutine. A panic becomes the body's
// error.
func (b *replayBody) fill() {
	if err := b.readPart(); err != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.err = err
		b.changed.Broadcast()
	}
}

// readPart reads the next part of src.
func (b *replayBody) readPart() (panicked error) {
	defer b.panics.catch(&panicked)
	if b.buf == nil {
		b.buf = bodyBuffers.Get()
	}
	n, err := b.src.Read(b.buf)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reading = false
	b.changed.Broadcast()
	behind := b.reader.at < b.read // a retry that hasn't caught up yet
	b.read += n
	b.err = err
	if err != nil {
		defer func() { // it was the last part
			if len(b.next) == 0 {
				bodyBuffers.Put(b.buf)
				b.buf = nil
			}
		}()
	}
	switch {
	case n == 0:
	case !b.discarded && (behind || len(b.kept)+n <= b.limit && !b.committed) && b.owner.reserveBytes(n):
		b.kept = append(b.kept, b.buf[:n]...)
	default:
		b.freeBuffer()
		b.next = b.buf[:n]
	}
	return nil
}

var bodyBuffers buffers

// attemptReader is one attempt's position in a replayBody.
type attemptReader struct {
	b      *replayBody
	at     int
	closed bool
}

var (
	errAttemptOver = errors.New("the request is sent to another task")
	errBodyGone    = errors.New("the request's body is too long to be sent again")
)

// Close ends the attempt's reads. The HTTP server closes the client's body itself.
func (t *attemptReader) Close() error {
	t.b.mu.Lock()
	defer t.b.mu.Unlock()
	t.closed = true
	t.b.changed.Broadcast()
	return nil
}

func (t *attemptReader) Read(p []byte) (_ int, err error) {
	b := t.b
	defer b.panics.catch(&err)
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch {
		case t.closed || t != b.reader:
			return 0, errAttemptOver
		case t.at < len(b.kept):
			n := copy(p, b.kept[t.at:])
			t.at += n
			if b.committed && t.at == b.read {
				b.freeBuffer()
			}
			return n, nil
		case t.at < b.read-len(b.next):
			return 0, errBodyGone
		case len(b.next) > 0:
			n := copy(p, b.next)
			b.next = b.next[n:]
			t.at += n
			return n, nil
		case b.err != nil:
			return 0, b.err
		case !b.reading:
			b.reading = true
			go b.fill()
		}
		b.changed.Wait()
	}
}
