package relay

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	perGateway   = 2 // connections, so that one lost packet doesn't hold up every user
	ebbLooks     = 5 // without a stream, longer than one may be on its way
	dialPauseMin = 50 * time.Millisecond
	dialPauseMax = 2 * time.Second
)

// uplinks are the connections to all gateways that a settlement server knows.
type uplinks struct {
	ctx     context.Context
	key     ed25519.PrivateKey
	serve   func(tunnel.Request, net.Conn) // a stream, until it ends
	changed func()
	log     *slog.Logger
	doing   sync.WaitGroup

	mu       sync.Mutex
	servers  map[string][]hostapi.Gateway // by the server that named them
	gateways map[string]*gateway          // by their key
	leaving  bool
}

// gateway is one that is connected to, or was.
type gateway struct {
	hostapi.Gateway
	named bool // a server's last list has it; else it may live on, cut off from them
	loops int  // that keep a connection
	links []*link
	err   error // of the last try; nil while there is a connection
}

// link is a connection to a gateway.
type link struct {
	*tunnel.Uplink
	quiet int // looks in a row without a stream, once the relay leaves
}

func newUplinks(ctx context.Context, key ed25519.PrivateKey, serve func(tunnel.Request, net.Conn), changed func(), log *slog.Logger) *uplinks {
	return &uplinks{ctx: ctx, key: key, serve: serve, changed: changed, log: log, servers: map[string][]hostapi.Gateway{}, gateways: map[string]*gateway{}}
}

// follow connects to every gateway that some server named last. What an earlier hostd heard
// of a server holds until this one has heard it.
func (u *uplinks) follow(servers []hostapi.ServerGateways) {
	u.mu.Lock()
	defer u.mu.Unlock()
	before := u.servers
	u.servers = map[string][]hostapi.Gateway{}
	for _, g := range u.gateways {
		g.named = false
	}
	for _, s := range servers {
		if !s.Heard {
			s.Gateways = before[s.Server]
		}
		u.servers[s.Server] = s.Gateways
		for _, named := range s.Gateways {
			u.want(named)
		}
	}
}

// want keeps connections to a gateway. The caller holds mu.
func (u *uplinks) want(named hostapi.Gateway) {
	id := string(named.PublicKey)
	g := u.gateways[id]
	if g == nil {
		g = &gateway{}
		u.gateways[id] = g
	}
	g.Gateway, g.named = named, true
	for ; g.loops < perGateway && !u.leaving; g.loops++ {
		u.doing.Go(func() { u.keep(g) })
	}
}

// keep makes one connection after the other for as long as the gateway is wanted.
func (u *uplinks) keep(g *gateway) {
	pause := dialPauseMin
	for {
		to, ok := u.goesOn(g)
		if !ok {
			return
		}
		up, err := tunnel.Dial(u.ctx, to.Address, to.PublicKey, u.key)
		if err != nil {
			u.failed(g, err)
			machine.Sleep(u.ctx, pause/2+rand.N(pause))
			pause = min(2*pause, dialPauseMax)
			continue
		}
		pause = dialPauseMin
		l := &link{Uplink: up}
		u.made(g, l)
		u.accept(l)
		u.lost(g, l)
	}
}

// goesOn says whether a gateway is to be dialled again, and where.
func (u *uplinks) goesOn(g *gateway) (to hostapi.Gateway, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if g.named && !u.leaving && u.ctx.Err() == nil {
		return g.Gateway, true
	}
	if g.loops--; g.loops == 0 {
		delete(u.gateways, string(g.PublicKey))
	}
	return hostapi.Gateway{}, false
}

func (u *uplinks) failed(g *gateway, err error) {
	u.mu.Lock()
	first, name := g.err == nil && len(g.links) == 0, g.Name
	g.err = err
	u.mu.Unlock()
	if first && u.ctx.Err() == nil {
		u.log.Warn("gateway can't be reached, will try again", "gateway", name, "error", err)
		u.changed()
	}
}

func (u *uplinks) made(g *gateway, l *link) {
	u.mu.Lock()
	g.links, g.err = append(g.links, l), nil
	first, leaving, to := len(g.links) == 1, u.leaving, g.Gateway
	u.mu.Unlock()
	if leaving {
		_ = l.Leave() // a connection that broke is none any more
	}
	if first {
		u.log.Info("connected to gateway", "gateway", to.Name, "address", to.Address)
	}
	u.changed()
}

func (u *uplinks) lost(g *gateway, l *link) {
	_ = l.Close() // it is over
	u.mu.Lock()
	g.links = slices.DeleteFunc(g.links, func(other *link) bool { return other == l })
	u.mu.Unlock()
	u.changed()
}

// accept serves the connection's streams until it is over.
func (u *uplinks) accept(l *link) {
	defer context.AfterFunc(u.ctx, func() { _ = l.Close() })()
	for {
		req, user, err := l.Accept()
		if err != nil {
			return
		}
		u.doing.Go(func() { u.serve(req, user) })
	}
}

// leave asks all gateways for no more streams. Those that are open go on.
func (u *uplinks) leave() {
	u.mu.Lock()
	u.leaving = true
	links := u.links()
	u.mu.Unlock()
	for _, l := range links {
		_ = l.Leave() // a connection that broke is none any more
	}
}

// ebb closes the connections that have been without a stream for a while, since a gateway
// takes only so many of one host's, and says how many are left.
func (u *uplinks) ebb() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := u.links()
	for _, l := range all {
		if l.quiet++; l.Streams() > 0 {
			l.quiet = 0
		} else if l.quiet == ebbLooks {
			go func() { _ = l.Close() }() // which lost does again
		}
	}
	return len(all)
}

// links are all connections. The caller holds mu.
func (u *uplinks) links() (all []*link) {
	for _, g := range u.gateways {
		all = append(all, g.links...)
	}
	return all
}

// streams is how many users' connections there are.
func (u *uplinks) streams() (n int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, l := range u.links() {
		n += l.Streams()
	}
	return n
}

// states says how this relay stands with each gateway.
func (u *uplinks) states() []hostapi.GatewayState {
	u.mu.Lock()
	defer u.mu.Unlock()
	out := []hostapi.GatewayState{}
	for _, g := range u.gateways {
		s := hostapi.GatewayState{Gateway: g.Gateway, Connections: len(g.links)}
		if g.err != nil {
			s.Error = g.err.Error()
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b hostapi.GatewayState) int { return cmp.Compare(a.Name+a.Address, b.Name+b.Address) })
	return out
}

// close waits until all connections have ended, as their context has.
func (u *uplinks) close() { u.doing.Wait() }
