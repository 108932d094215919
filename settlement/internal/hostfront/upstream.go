package hostfront

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"strings"

	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/internal/mux"
)

// The first byte of a connection or stream says what follows. See helper/pool in Nomad's source.
const (
	modeCalls     = 0x01
	modeTLS       = 0x04
	modeMultiplex = 0x06
)

const (
	dialTimeout    = 3 * time.Second // per Nomad server
	settingsMaxAge = 10 * time.Second
	idleStreamsMax = 2
)

// replyLimits are wide, because Nomad is trusted, and a customer's job decides a reply's size and depth.
var replyLimits = limits{bytes: 256 << 20, depth: 20_000}

// Nomad says how the front reaches Nomad's servers.
type Nomad struct {
	Settings func(context.Context) (Settings, error)
	// Token returns an ACL token with which the front looks up whose nodes and jobs are, and purges nodes.
	// It never adds the token to a host's request.
	Token  func() string
	Mirror Mirror
}

// Settings describe Nomad's RPC port.
type Settings struct {
	Servers []string // host:port
	Region  string
	TLS     *tls.Config // with a client's certificate; nil: Nomad's RPC has no TLS
}

// dialer opens connections to Nomad's servers.
type dialer struct {
	Nomad

	mu       sync.Mutex
	settings Settings
	err      error
	read     time.Time
}

// currentSettings caches Settings, since all hosts connect at once after a restart. If they can't be read
// again, the old ones stay in use.
func (d *dialer) currentSettings(ctx context.Context) (Settings, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maxAge := settingsMaxAge
	if d.err != nil {
		maxAge = time.Second
	}
	if time.Since(d.read) < maxAge {
		return d.settings, d.err
	}
	settings, err := d.Settings(context.WithoutCancel(ctx))
	if err == nil && len(settings.Servers) == 0 {
		err = errors.New("no Nomad server is known")
	}
	if err == nil || len(d.settings.Servers) == 0 {
		d.err = err
	}
	if err == nil {
		d.settings = settings
	}
	d.read = time.Now()
	return d.settings, d.err
}

// dial tries Nomad's servers in random order.
func (d *dialer) dial(ctx context.Context) (*upstream, error) {
	settings, err := d.currentSettings(ctx)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, i := range rand.Perm(len(settings.Servers)) {
		up, err := dialServer(ctx, settings.Servers[i], settings)
		if err == nil {
			return up, nil
		}
		errs = append(errs, fmt.Errorf("RPC to Nomad at %s: %w", settings.Servers[i], err))
	}
	return nil, errors.Join(errs...)
}

func dialServer(ctx context.Context, addr string, settings Settings) (*upstream, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := keepalive.Dialer().DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	up, err := greet(conn, settings)
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%w (check the TLS files in nomad_clients, and Nomad's limits.rpc_max_conns_per_client)", err)
	}
	return up, nil
}

// greet starts the protocol, and makes one call. Nomad refuses a connection only by closing it.
func greet(conn net.Conn, settings Settings) (*upstream, error) {
	if settings.TLS != nil {
		if _, err := conn.Write([]byte{modeTLS}); err != nil {
			return nil, err
		}
		conn = tls.Client(conn, settings.TLS)
	}
	if _, err := conn.Write([]byte{modeMultiplex}); err != nil {
		return nil, err
	}
	// A frozen Nomad server's kernel still answers probes. Its hosts must move to another.
	config := yamuxConfig()
	config.EnableKeepAlive, config.KeepAliveInterval, config.ConnectionWriteTimeout = true, time.Minute, 30*time.Second
	session, err := mux.Client(&frameJoiner{Conn: conn}, config)
	if err != nil {
		return nil, err
	}
	up := &upstream{session: session, region: settings.Region, idle: make(chan *stream, idleStreamsMax)}
	if _, err := up.call("Status.Ping", object{}); err != nil {
		up.close()
		return nil, err
	}
	return up, nil
}

func yamuxConfig() *yamux.Config {
	config := yamux.DefaultConfig()
	config.LogOutput = io.Discard
	config.EnableKeepAlive = false // the kernel probes both connections
	return config
}

// frameJoiner sends a yamux frame's header and body in one write, which halves the packets.
type frameJoiner struct {
	net.Conn
	header []byte // of a frame whose body is the next write
}

func (c *frameJoiner) Write(b []byte) (int, error) {
	const headerSize, typeData = 12, 0
	if len(c.header) > 0 {
		_, err := c.Conn.Write(slices.Concat(c.header, b))
		c.header = c.header[:0]
		return len(b), err
	}
	if len(b) == headerSize && b[1] == typeData && binary.BigEndian.Uint32(b[8:]) > 0 {
		c.header = append(c.header, b...)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// upstream is a connection to a Nomad server. Each link has its own, because Nomad reaches a node through
// the connection on which that node has called.
type upstream struct {
	session *mux.Session
	region  string
	idle    chan *stream
}

// stream carries one call at a time.
type stream struct {
	net.Conn
	in *bufio.Reader
}

func newStream(conn net.Conn) *stream { return &stream{conn, bufio.NewReaderSize(conn, 1024)} }

// header precedes each request and reply, as in net/rpc.
type header struct {
	ServiceMethod string
	Seq           uint64
	Error         string `codec:",omitempty"`
}

func (s *stream) readHeader(l limits) (h header, _ error) {
	raw, err := readValue(s.in, l)
	if err != nil {
		return h, err
	}
	err = decode(raw, &h)
	return h, err
}

func (s *stream) write(h header, body []byte) error {
	raw, err := encode(h)
	if err != nil {
		return err
	}
	_, err = s.Write(append(raw, body...))
	return err
}

// nomadError is an error that Nomad has replied with.
type nomadError string

func (e nomadError) Error() string { return string(e) }

func (u *upstream) close() { _ = u.session.Close() }

// call returns the encoded reply. It closes the connection if that is of no more use.
func (u *upstream) call(method string, request object) ([]byte, error) {
	request["Region"] = u.region // Nomad would forward any other region's calls, past our checks
	delete(request, "Forwarded")
	body, err := encode(request)
	if err != nil {
		return nil, err
	}
	h, reply, err := u.exchange(method, body)
	if err != nil {
		u.close()
		return nil, err
	}
	if strings.Contains(h.Error, "No cluster leader") { // the server may be cut off, and the next link may get another
		u.close()
	}
	if h.Error != "" {
		return nil, nomadError(h.Error)
	}
	return reply, nil
}

// query is call with a decoded reply.
func (u *upstream) query(method string, request object) (reply object, _ error) {
	raw, err := u.call(method, request)
	if err != nil {
		return nil, err
	}
	err = decode(raw, &reply)
	return reply, err
}

func (u *upstream) exchange(method string, body []byte) (h header, reply []byte, _ error) {
	s, err := u.takeStream()
	if err != nil {
		return h, nil, err
	}
	if err := s.write(header{ServiceMethod: method}, body); err != nil {
		return h, nil, err
	}
	h, err = s.readHeader(replyLimits)
	if err != nil {
		return h, nil, err
	}
	reply, err = readValue(s.in, replyLimits)
	if err != nil {
		return h, nil, err
	}
	if h.Error != "" { // Nomad ends a stream whose request it couldn't decode
		return h, nil, s.Close()
	}
	select {
	case u.idle <- s:
		return h, reply, nil
	default:
		return h, reply, s.Close()
	}
}

func (u *upstream) takeStream() (*stream, error) {
	select {
	case s := <-u.idle:
		return s, nil
	default:
	}
	conn, err := u.session.OpenStream()
	if err != nil {
		return nil, err
	}
	_, err = conn.Write([]byte{modeCalls})
	return newStream(conn), err
}
