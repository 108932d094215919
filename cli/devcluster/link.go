package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/settlement/loopback"
)

// Link connects the network namespace of a host or server to the rest of the cluster. Each direction can
// be cut. Like a pulled cable, a cut passes nothing, not even a connection's end.
type Link struct {
	ns *os.File // its network namespace

	mu       sync.Mutex
	up, down bool          // whether outbound and inbound traffic passes
	delay    time.Duration // added in each direction
	changed  chan struct{} // closed at the next change

	listeners []net.Listener
}

// newLink makes a network namespace with only a loopback. It forwards addrs from inside to the same
// addresses outside, and own from outside to inside.
func newLink(addrs []string, own ...string) (*Link, error) {
	l := &Link{up: true, down: true, changed: make(chan struct{})}
	err := oci.InNewNetwork(func() (err error) {
		if err := loopback.Up(); err != nil {
			return err
		}
		if l.ns, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		for _, addr := range addrs {
			ln, err := net.Listen("tcp", addr)
			if err != nil {
				return err
			}
			l.listeners = append(l.listeners, ln)
		}
		return nil
	})
	for _, addr := range own {
		var ln net.Listener
		if err == nil {
			if ln, err = net.Listen("tcp", addr); err == nil {
				l.listeners = append(l.listeners, ln)
			}
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("a network of its own: %w", err), l.close())
	}
	for i, ln := range l.listeners {
		if i < len(addrs) {
			go l.forwardOutbound(ln, addrs[i])
		} else {
			go l.forwardInbound(ln, own[i-len(addrs)])
		}
	}
	return l, nil
}

// Path returns the file by which a thread of this process joins the namespace.
func (l *Link) Path() string { return fmt.Sprintf("/proc/self/fd/%d", l.ns.Fd()) }

func (l *Link) close() error {
	var errs []error
	for _, ln := range l.listeners {
		errs = append(errs, ln.Close())
	}
	if l.ns != nil {
		errs = append(errs, l.ns.Close())
	}
	return errors.Join(errs...)
}

// Delay adds latency in both directions.
func (l *Link) Delay(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delay = d
}

// Set opens or blocks outbound (up) and inbound (down) traffic.
func (l *Link) Set(up, down bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.up, l.down = up, down
	close(l.changed)
	l.changed = make(chan struct{})
}

// await returns once a direction is open.
func (l *Link) await(ctx context.Context, up bool) error {
	for {
		l.mu.Lock()
		open, changed := l.down, l.changed
		if up {
			open = l.up
		}
		l.mu.Unlock()
		if open {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// forwardOutbound forwards connections from inside the namespace to addr outside.
func (l *Link) forwardOutbound(ln net.Listener, addr string) {
	for {
		inside, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			if l.await(context.Background(), true) != nil {
				return
			}
			outside, err := net.Dial("tcp", addr)
			if err != nil {
				_ = inside.Close()
				return
			}
			l.proxy(inside, outside)
		}()
	}
}

// proxy copies bytes in both directions until either side closes.
func (l *Link) proxy(inside, outside net.Conn) {
	var wg sync.WaitGroup
	wg.Go(func() { l.pass(outside, inside, true) })
	wg.Go(func() { l.pass(inside, outside, false) })
	wg.Wait()
}

// forwardInbound forwards connections from outside to addr inside the namespace.
func (l *Link) forwardInbound(ln net.Listener, addr string) {
	for {
		outside, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			inside, err := l.dialIn(context.Background(), addr)
			if err != nil {
				_ = outside.Close()
				return
			}
			l.proxy(inside, outside)
		}()
	}
}

func (l *Link) currentDelay() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delay
}

func (l *Link) pass(to, from net.Conn, up bool) {
	defer func() { _ = to.Close() }()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if d := l.currentDelay(); d > 0 {
			<-time.After(d)
		}
		if l.await(context.Background(), up) != nil {
			return
		}
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				_ = from.Close()
			}
			return
		}
	}
}

// Dial connects to an address in the host's network, from outside.
func (l *Link) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	conn, err := l.dialIn(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &linked{conn, l}, nil
}

func (l *Link) dialIn(ctx context.Context, addr string) (conn net.Conn, err error) {
	if err := l.await(ctx, false); err != nil {
		return nil, err
	}
	err = oci.InNetwork(l.Path(), func() (err error) {
		conn, err = net.DialTimeout("tcp", addr, time.Second)
		return err
	})
	return conn, err
}

// linked is a connection into the host's network. While outbound traffic is blocked, reads discard their
// data and report a timeout.
type linked struct {
	net.Conn
	l *Link
}

func (c *linked) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.l.mu.Lock()
	open := c.l.up
	c.l.mu.Unlock()
	if !open { // it is lost
		return 0, os.ErrDeadlineExceeded
	}
	return n, err
}
