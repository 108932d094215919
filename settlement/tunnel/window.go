package tunnel

import (
	"sync"
	"sync/atomic"
	"time"
)

// A stream's receive window bounds both the memory that a stalled reader holds and the
// bytes per round trip. So it grows while the reader waits for data, and shrinks while the
// reader lags. Small windows also stay in the processor's cache.
const (
	windowFirst = 256 << 10 // the carrier's, and the smallest
	windowMax   = 8 << 20   // 80 MB/s at 100 ms
	// grantMax is the most that is read before the sender hears of it. Until then, that part of
	// the window is unused.
	grantMax = 256 << 10
	// Growth above windowFirst is charged to the connection's budget and to the gateway's.
	connectionBudget = 32 << 20
	gatewayBudget    = 128 << 20
	// A reader that waits longer than waitPerByte times the window gets less than 125 MB/s, and
	// may gain from a larger one.
	waitPerByte = 8 * time.Nanosecond
)

// budget is memory that receive windows may grow into.
type budget struct {
	left   atomic.Int64
	parent *budget // is charged too; may be nil
}

func newBudget(bytes int64, of *budget) *budget {
	r := &budget{parent: of}
	r.left.Store(bytes)
	return r
}

func (r *budget) reserve(n int64) bool {
	if n == 0 {
		return true
	}
	if r.left.Add(-n) >= 0 && (r.parent == nil || r.parent.reserve(n)) {
		return true
	}
	r.left.Add(n)
	return false
}

func (r *budget) release(n int64) {
	for ; r != nil; r = r.parent {
		r.left.Add(n)
	}
}

// window is one stream's receive window. framed suppresses yamux's own updates.
type window struct {
	mu      sync.Mutex
	size    int64
	read    int64 // all that was read
	granted int64 // all that the other end may send
	charged int64 // to the budget
	shrunk  int64 // the value of read when the buffer was last freed
	closed  bool

	// Since more was granted:
	waited bool // the reader had to wait
	keptUp bool // the reader has emptied the buffer at least once
}

// consume records a read of n bytes that took after; all says that it emptied the buffer.
// It resizes the window and returns how many more bytes to grant the sender.
func (w *window) consume(n int, after time.Duration, all bool, r *budget) (grant uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.read += int64(n)
	w.waited = w.waited || after >= time.Duration(w.size)*waitPerByte
	w.keptUp = w.keptUp || all
	if w.closed || w.read+w.size-w.granted < min(w.size/2, grantMax) {
		return 0
	}
	switch {
	case w.waited && w.size < windowMax && r.reserve(max(extra(2*w.size)-w.charged, 0)):
		w.size *= 2
		w.charged = max(w.charged, extra(w.size))
	case !w.waited && !w.keptUp && w.size > windowFirst:
		w.size /= 2
	}
	w.waited, w.keptUp = false, false
	more := max(w.read+w.size-w.granted, 0)
	w.granted += more
	// After the window has shrunk, the sender may still use what it was granted before.
	needed := extra(w.granted - w.read)
	r.release(w.charged - needed)
	w.charged = needed
	return uint32(more)
}

// shouldShrink reports whether enough was read since its last yes for the buffer to have
// grown.
func (w *window) shouldShrink() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.read-w.shrunk < windowFirst {
		return false
	}
	w.shrunk = w.read
	return true
}

// extra returns the part of a window that counts against the budget.
func extra(size int64) int64 { return max(size-windowFirst, 0) }

// close returns the window's share to the budget.
func (w *window) close(r *budget) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.closed = true
		r.release(w.charged)
	}
}
