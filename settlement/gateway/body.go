package gateway

import (
	"errors"
	"io"
	"sync"
)

// keptBody is a request's body that can be sent again as long as what was read of it is
// kept. It is read by a goroutine of its own: a client may take its time for the next part,
// and a try that has failed meanwhile must not wait for him.
type keptBody struct {
	src    io.Reader
	owner  *customer
	most   int
	panics *panics

	mu      sync.Mutex
	moved   sync.Cond // something below has changed
	reading bool
	read    int    // bytes of src
	kept    []byte // all of them, unless gone
	next    []byte // the last of them, which aren't kept, until they are taken
	buf     []byte
	gone    bool
	settled bool // it won't be sent again
	err     error
	turn    *bodyTurn // who reads it
}

func keep(src io.Reader, owner *customer, most int) *keptBody {
	b := &keptBody{src: src, owner: owner, most: most}
	b.moved.L = &b.mu
	return b
}

// again returns a reader of the whole body, and ends the turn of the one before.
func (b *keptBody) again() *bodyTurn {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.turn = &bodyTurn{b: b}
	b.moved.Broadcast()
	return b.turn
}

// whole says whether the body can be sent from its beginning.
func (b *keptBody) whole() bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.gone || b.read == 0
}

// failed returns the error that reading from the client ended with, if any.
func (b *keptBody) failed() error {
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

// settle says that the body won't be sent again. What is kept goes once it has been read.
func (b *keptBody) settle() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.settled = true; b.turn == nil || b.turn.at == b.read {
		b.forget()
	}
}

// drop gives back what is kept, read or not.
func (b *keptBody) drop() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settled = true
	b.forget()
}

func (b *keptBody) forget() {
	b.owner.keep(-len(b.kept))
	b.kept, b.gone = nil, true
}

// readOn is the goroutine that reads from src. After a panic the body ends with an error.
func (b *keptBody) readOn() {
	if err := b.readPart(); err != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.err = err
		b.moved.Broadcast()
	}
}

// readPart reads the next part of src.
func (b *keptBody) readPart() (panicked error) {
	defer b.panics.catch(&panicked)
	if b.buf == nil {
		b.buf = bodyBuffers.Get()
	}
	n, err := b.src.Read(b.buf)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reading = false
	b.moved.Broadcast()
	behind := b.turn.at < b.read // a new try that has not sent yet what the last one had
	b.read += n
	if b.err = err; err != nil {
		defer func() { // it was the last part
			if len(b.next) == 0 {
				bodyBuffers.Put(b.buf)
				b.buf = nil
			}
		}()
	}
	switch {
	case n == 0:
	case !b.gone && (behind || len(b.kept)+n <= b.most && !b.settled) && b.owner.keep(n):
		b.kept = append(b.kept, b.buf[:n]...)
	default:
		b.forget()
		b.next = b.buf[:n]
	}
	return nil
}

var bodyBuffers buffers

// bodyTurn is the body as one try reads it.
type bodyTurn struct {
	b    *keptBody
	at   int
	over bool
}

var (
	errTurnOver = errors.New("the request is sent to another task")
	errBodyGone = errors.New("the request's body is too long to be sent again")
)

// Close ends the turn. The body itself is the server's to close.
func (t *bodyTurn) Close() error {
	t.b.mu.Lock()
	defer t.b.mu.Unlock()
	t.over = true
	t.b.moved.Broadcast()
	return nil
}

func (t *bodyTurn) Read(p []byte) (_ int, err error) {
	b := t.b
	defer b.panics.catch(&err)
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch {
		case t.over || t != b.turn:
			return 0, errTurnOver
		case t.at < len(b.kept):
			n := copy(p, b.kept[t.at:])
			if t.at += n; b.settled && t.at == b.read {
				b.forget()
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
			go b.readOn()
		}
		b.moved.Wait()
	}
}
