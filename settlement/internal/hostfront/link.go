package hostfront

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/settlement/internal/mux"
)

const (
	requestBytesMax = 1 << 20
	requestDepthMax = 32
	// replyTimeout ends the link of a host that doesn't read.
	replyTimeout = 2 * time.Minute
)

var headerLimits = limits{bytes: 256, depth: 1}

// emptyBody follows the header of an error.
var emptyBody = []byte{0x80}

// Link is one connection of a host's Nomad client.
type Link struct {
	front  *Front
	host   *host
	hostd  netip.AddrPort
	nomad  *upstream
	ctx    context.Context
	cancel context.CancelCauseFunc

	hadNoAllocs atomic.Bool // in Nomad's last list for the node
	caughtUp    atomic.Bool // see catchUpAfterRestore

	mu         sync.Mutex
	node       string                // the ID of the host's node; "": not known yet
	registered map[string]string     // the ledger's attributes, as that node has them in Nomad
	allocs     map[string]allocation // that node's, by ID; a cache
}

// Close ends the link. It may be called more than once.
func (l *Link) Close() {
	l.cancel(nil)
	l.nomad.close()
	l.front.remove(l)
}

// Serve filters the calls on conn until either side ends the link, and returns the cause. It closes conn.
func (l *Link) Serve(conn net.Conn) error {
	context.AfterFunc(l.ctx, func() { _ = conn.Close() })
	l.spawn(func() error { return l.serveHost(conn) })
	<-l.ctx.Done()
	return context.Cause(l.ctx)
}

// spawn runs fn in a goroutine. An error or panic ends the link.
func (l *Link) spawn(fn func() error) {
	go func() {
		defer func() {
			if p := recover(); p != nil {
				l.cancel(fmt.Errorf("panic: %v", p))
			}
		}()
		if err := fn(); err != nil {
			l.cancel(err)
		}
	}()
}

func expectMode(conn net.Conn, want byte) error {
	var mode [1]byte
	if _, err := io.ReadFull(conn, mode[:]); err != nil {
		return err
	}
	if mode[0] != want {
		return fmt.Errorf("hosts may not use RPC mode %d here", mode[0])
	}
	return nil
}

func (l *Link) serveHost(conn net.Conn) error {
	if err := expectMode(conn, modeMultiplex); err != nil {
		return err
	}
	session, err := mux.Server(&frameJoiner{Conn: conn}, yamuxConfig())
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	l.spawn(func() error { return l.serveNomad(session) })
	var streams atomic.Int32
	for {
		conn, err := session.AcceptStream()
		if err != nil {
			return err
		}
		open := streams.Add(1)
		if open > streamsMax {
			return fmt.Errorf("more than %d streams", streamsMax)
		}
		l.spawn(func() error {
			defer streams.Add(-1)
			return l.serveCalls(conn)
		})
	}
}

// serveNomad passes on the streams that Nomad opens, for logs, files, statistics and exec. It doesn't read them.
func (l *Link) serveNomad(host *mux.Session) error {
	for {
		fromNomad, err := l.nomad.session.AcceptStream()
		if err != nil {
			return fmt.Errorf("the connection to Nomad has ended: %w", err)
		}
		toHost, err := host.OpenStream()
		if err != nil {
			return err
		}
		go pipe(toHost, fromNomad)
		go pipe(fromNomad, toHost)
	}
}

// pipe copies one direction of a stream. In yamux, Close ends only the writing side.
func pipe(to, from net.Conn) {
	_, _ = io.Copy(to, from)
	_ = to.Close()
}

// serveCalls serves one stream until the host closes it. It goes on reading while Nomad works on a call,
// because yamux would otherwise buffer 256 KiB per stream for the host, outside of heldBytesMax.
func (l *Link) serveCalls(conn net.Conn) error {
	if err := expectMode(conn, modeCalls); err != nil {
		return err
	}
	metered := &meteredConn{Conn: conn, link: l}
	defer func() { l.host.heldBytes.Add(-metered.unclaimed) }()
	s := newStream(metered)
	var waiting atomic.Bool // for Nomad's reply
	var writing sync.Mutex
	var calls sync.WaitGroup
	for {
		h, err := s.readHeader(headerLimits)
		if errors.Is(err, io.EOF) {
			calls.Wait() // a blocking query keeps its stream's place until Nomad has answered
			return s.Close()
		}
		if err != nil {
			return err
		}
		maxBytes := cmp.Or(methods[h.ServiceMethod].maxBytes, requestBytesMax)
		request, err := readValue(s.in, limits{bytes: maxBytes, depth: requestDepthMax})
		if err != nil {
			return fmt.Errorf("%s: %w", h.ServiceMethod, err)
		}
		if !waiting.CompareAndSwap(false, true) {
			return errors.New("a stream has two calls at once")
		}
		held := metered.unclaimed
		metered.unclaimed = 0
		calls.Add(1)
		l.spawn(func() error {
			defer calls.Done()
			defer l.host.heldBytes.Add(-held)
			reply, err := l.answer(h.ServiceMethod, request)
			writing.Lock()
			defer writing.Unlock()
			waiting.Store(false)
			return writeReply(s, h, reply, err)
		})
	}
}

// writeReply passes on a reply, a refusal or an error of Nomad's. It returns any other error, which ends the
// link. Nomad's client then retries sooner than after an error reply.
func writeReply(s *stream, h header, reply []byte, err error) error {
	h.Error = ""
	if err != nil {
		if !errors.As(err, new(nomadError)) {
			return err
		}
		h.Error, reply = err.Error(), emptyBody
	}
	if err := s.SetWriteDeadline(time.Now().Add(replyTimeout)); err != nil {
		return err
	}
	return s.write(h, reply)
}

// answer checks a request, has Nomad execute it, and returns the reply as the host may see it.
func (l *Link) answer(name string, raw []byte) ([]byte, error) {
	if err := l.host.calls.Wait(l.ctx); err != nil {
		return nil, err
	}
	if err := l.front.checkAccess(l.host); err != nil {
		return nil, err
	}
	m, allowed := methods[name]
	if !allowed {
		return nil, denied("hosts may not call %.64q. If a task sent this through secrets/api.sock, use Joule's address and a Joule token", name)
	}
	var request object
	if err := decode(raw, &request); err != nil || request == nil {
		return nil, denied("the request is not an object")
	}
	delete(request, "Filter") // no client needs one, and Nomad can take exponential time to parse it
	if m.writesNode {
		if err := l.host.nodeWrites.Wait(l.ctx); err != nil {
			return nil, err
		}
	}
	if m.check != nil {
		if err := m.check(l, request); err != nil {
			return nil, err
		}
	}
	if m.call == nil {
		return l.nomad.call(name, request)
	}
	reply, err := m.call(l, request)
	if err != nil {
		return nil, err
	}
	return encode(reply)
}

// meteredConn charges what it reads to the host's limits.
type meteredConn struct {
	net.Conn
	link      *Link
	unclaimed int64 // the part of host.heldBytes that no call has taken over yet
}

func (c *meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 {
		return 0, err
	}
	c.unclaimed += int64(n)
	held := c.link.host.heldBytes.Add(int64(n))
	if held > heldBytesMax {
		return 0, fmt.Errorf("more than %d bytes of requests at once", heldBytesMax)
	}
	return n, c.link.host.bytes.WaitN(c.link.ctx, n)
}
