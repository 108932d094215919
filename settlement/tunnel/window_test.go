package tunnel

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// answering is a host whose tasks say bytes for as long as they are taken; sent counts them.
func answering(u *Uplink, sent *atomic.Int64) {
	for {
		r, c, err := u.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = c.Close() }()
			if r.Take() != nil {
				return
			}
			for b := make([]byte, 32<<10); ; {
				n, err := c.Write(b)
				sent.Add(int64(n))
				if err != nil {
					return
				}
			}
		}()
	}
}

// settles waits until a count stands still.
func settles(t *testing.T, n *atomic.Int64) int64 {
	t.Helper()
	last, since := n.Load(), time.Now()
	for deadline := time.Now().Add(30 * time.Second); time.Since(since) < 300*time.Millisecond; time.Sleep(10 * time.Millisecond) {
		if now := n.Load(); now != last {
			last, since = now, time.Now()
		}
		if time.Now().After(deadline) {
			t.Fatal("more and more is sent that nobody reads")
		}
	}
	return last
}

// Readers who stall keep little in memory: those who never began, and those who were quick
// over a long way before, all together.
func TestSlowReaders(t *testing.T) {
	p := newPair(t)
	p.addr = far(t, p.addr, 10*time.Millisecond)
	var sent atomic.Int64
	go answering(p.dial(t), &sent)
	host := p.g.To(public(p.key))
	const readers = 32
	var conns []net.Conn
	for range readers {
		c, err := host.Open(t.Context(), 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, c)
	}
	if held := settles(t, &sent); held > readers*windowFirst {
		t.Errorf("%d readers who take nothing keep %d bytes here, want at most %d", readers, held, readers*windowFirst)
	}
	const each = 4 << 20
	var read atomic.Int64
	var wg sync.WaitGroup
	for _, c := range conns {
		wg.Go(func() {
			n, err := io.CopyN(io.Discard, c, each)
			if read.Add(n); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if p.g.windows.left.Load() == gatewayBudget {
		t.Error("no window has grown, though quick readers had to wait")
	}
	if held := settles(t, &sent) - read.Load(); held > readers*windowFirst+connectionBudget {
		t.Errorf("%d readers who were quick once keep %d bytes here, want at most %d", readers, held, readers*windowFirst+connectionBudget)
	}
	for _, c := range conns {
		_ = c.Close()
	}
	if left := p.g.windows.left.Load(); left != gatewayBudget {
		t.Errorf("%d bytes are left for windows once all are closed, want %d", left, gatewayBudget)
	}
}

// A window follows its reader.
func TestWindow(t *testing.T) {
	all := newBudget(3*windowFirst, nil)
	r := newBudget(8*windowFirst, all)
	w := window{size: windowFirst, granted: windowFirst}
	const quick, slow = 0, windowMax * waitPerByte
	read := func(n int, after time.Duration, all bool, want uint32) {
		t.Helper()
		if got := w.consume(n, after, all, r); got != want {
			t.Errorf("%d more may be sent, want %d", got, want)
		}
	}
	read(1000, slow, true, 0)
	read(windowFirst/2-1000, quick, false, windowFirst*3/2) // he had to wait: twice the window
	read(windowFirst, slow, true, 3*windowFirst)            // and again
	read(2*windowFirst, slow, true, 2*windowFirst)          // there is no room for more
	read(2*windowFirst, quick, true, 2*windowFirst)         // he keeps up without a wait
	read(windowFirst, quick, false, 0)                      // he lags behind: half the window, all of which is under way
	if w.size != 2*windowFirst || all.left.Load() != windowFirst || r.left.Load() != 6*windowFirst {
		t.Errorf("got a window of %d, %d and %d left", w.size, all.left.Load(), r.left.Load())
	}
	read(windowFirst, quick, false, 0)
	read(windowFirst, quick, false, 0)               // and half of that
	read(windowFirst/2, quick, false, windowFirst/2) // it is as small as it gets
	if w.size != windowFirst {
		t.Errorf("the window of a reader who always lags behind is %d, want %d", w.size, windowFirst)
	}
	read(windowFirst, slow, true, 2*windowFirst)
	w.close(r)
	w.close(r)
	if all.left.Load() != 3*windowFirst || r.left.Load() != 8*windowFirst {
		t.Errorf("%d and %d are left", all.left.Load(), r.left.Load())
	}
	read(10*windowFirst, slow, true, 0)
}

// passLate copies a connection, and delays every byte.
func passLate(to, from net.Conn, late time.Duration) {
	type part struct {
		b  []byte
		at time.Time
	}
	parts := make(chan part, 1<<16)
	go func() {
		defer func() { _ = to.Close() }()
		for p := range parts {
			time.Sleep(time.Until(p.at))
			if _, err := to.Write(p.b); err != nil {
				_ = from.Close()
			}
		}
	}()
	defer close(parts)
	for {
		b := make([]byte, 64<<10)
		n, err := from.Read(b)
		if err != nil {
			return
		}
		parts <- part{b[:n], time.Now().Add(late)}
	}
}

// far is a way on which every byte takes a while, however many there are.
func far(t *testing.T, to string, late time.Duration) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			away, err := net.Dial("tcp", to)
			if err != nil {
				_ = near.Close()
				return
			}
			go passLate(away, near, late)
			go passLate(near, away, late)
		}
	}()
	return ln.Addr().String()
}

// On a long link, the sender may get further ahead of a reader that keeps up than the first
// window allows. TestRoundTrips checks the resulting speed.
func TestLongWay(t *testing.T) {
	p := newPair(t)
	p.addr = far(t, p.addr, 100*time.Millisecond)
	var sent atomic.Int64
	go answering(p.dial(t), &sent)
	c, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	const wantAhead = 2 * windowFirst
	var read int64
	for sent.Load()-read <= wantAhead {
		if read > 100*windowFirst {
			t.Fatalf("after %d bytes, the sender has never been more than %d bytes ahead", read, wantAhead)
		}
		n, err := io.CopyN(io.Discard, c, 32<<10)
		if err != nil {
			t.Fatal(err)
		}
		read += n
	}
}
