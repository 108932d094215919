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
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	perGateway    = 2 // connections, so that one lost packet doesn't hold up every user
	idleChecksMax = 5 // before a link is closed; longer than a new stream can be in flight
	dialPauseMin  = 50 * time.Millisecond
	dialPauseMax  = 2 * time.Second
)

// uplinks are the connections to all gateways that a settlement server knows.
type uplinks struct {
	ctx     context.Context
	key     ed25519.PrivateKey
	serve   func(tunnel.Request, net.Conn) // a stream, until it ends
	changed func()
	log     *slog.Logger
	wg      sync.WaitGroup

	mu       sync.Mutex
	servers  map[string][]hostapi.Gateway // by the server that named them
	gateways map[string]*gateway          // by their key
	leaving  bool
}

// gateway is the state of the connections to one gateway.
type gateway struct {
	hostapi.Gateway
	listed bool // in a server's last list; an unlisted one may only be cut off from the servers
	loops  int  // running connectLoops
	links  []*link
	err    error // of the last try; nil while there is a connection
	pulse  pulse

	revoked bool // the operator has removed it
}

// disconnect ends the connections with their streams. The caller holds mu.
func (g *gateway) disconnect() {
	for _, l := range g.links {
		go func() { _ = l.Close() }() // removeLink closes it again
	}
}

// link is a connection to a gateway.
type link struct {
	*tunnel.Uplink
	calls      atomic.Int64 // tasks' connections to private names
	roundTrip  atomic.Int64 // of the last ping, in nanoseconds
	measures   bool         // see hostapi.Gateway
	idleChecks int          // consecutive checks without a stream, once the relay leaves
}

func newUplinks(ctx context.Context, key ed25519.PrivateKey, serve func(tunnel.Request, net.Conn), changed func(), log *slog.Logger) *uplinks {
	return &uplinks{ctx: ctx, key: key, serve: serve, changed: changed, log: log, servers: map[string][]hostapi.Gateway{}, gateways: map[string]*gateway{}}
}

// update connects to every gateway in the servers' latest lists. A server that hasn't
// reported to the current hostd keeps its previous list.
func (u *uplinks) update(servers []hostapi.ServerGateways) {
	u.mu.Lock()
	defer u.mu.Unlock()
	before := u.servers
	u.servers = map[string][]hostapi.Gateway{}
	for _, g := range u.gateways {
		g.listed = false
	}
	revoked := map[string]bool{}
	for _, s := range servers {
		if !s.Reported {
			s.Gateways = before[s.Server]
		}
		u.servers[s.Server] = s.Gateways
		for _, target := range s.Gateways {
			if target.Revoked {
				revoked[target.TokenName] = true
			} else {
				u.ensureConnected(target)
			}
		}
	}
	for _, g := range u.gateways {
		g.revoked = revoked[g.TokenName]
		if g.revoked { // even if a server that is behind still lists it
			g.listed = false
			g.disconnect()
		}
	}
}

// ensureConnected marks a gateway as listed and starts its missing connectLoops. The caller
// holds mu.
func (u *uplinks) ensureConnected(target hostapi.Gateway) {
	id := string(target.PublicKey)
	g := u.gateways[id]
	if g == nil {
		g = &gateway{}
		u.gateways[id] = g
	}
	g.Gateway, g.listed = target, true
	for ; g.loops < perGateway && !u.leaving; g.loops++ {
		u.wg.Go(func() { u.connectLoop(g) })
	}
}

// connectLoop maintains one connection to a gateway, and redials while the gateway is
// listed.
func (u *uplinks) connectLoop(g *gateway) {
	pause := dialPauseMin
	for {
		to, ok := u.nextDial(g)
		if !ok {
			return
		}
		up, err := tunnel.Dial(u.ctx, to.Address, to.PublicKey, u.key)
		if err != nil {
			u.dialFailed(g, err)
			machine.Sleep(u.ctx, pause/2+rand.N(pause))
			pause = min(2*pause, dialPauseMax)
			continue
		}
		pause = dialPauseMin
		l := &link{Uplink: up, measures: to.Measures}
		u.addLink(g, l)
		if to.Measures { // until hostd's next round, the gateway would take this host for a far one
			u.wg.Go(func() { _, _ = tunnel.Echo(u.ctx, to.Address, to.PublicKey, u.key, tunnel.Nonce{}) })
		}
		u.accept(l)
		u.removeLink(g, l)
	}
}

// nextDial returns the gateway to dial. If the loop should end instead, it deregisters the
// loop and returns false.
func (u *uplinks) nextDial(g *gateway) (to hostapi.Gateway, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if g.listed && !u.leaving && u.ctx.Err() == nil {
		return g.Gateway, true
	}
	g.loops--
	if g.loops == 0 {
		delete(u.gateways, string(g.PublicKey))
	}
	return hostapi.Gateway{}, false
}

func (u *uplinks) dialFailed(g *gateway, err error) {
	u.mu.Lock()
	first, name := g.err == nil && len(g.links) == 0, g.Name
	g.err = err
	u.mu.Unlock()
	if first && u.ctx.Err() == nil {
		u.log.Warn("gateway can't be reached, will try again", "gateway", name, "error", err)
		u.changed()
	}
}

func (u *uplinks) addLink(g *gateway, l *link) {
	u.mu.Lock()
	g.links, g.err = append(g.links, l), nil
	if g.revoked { // while it was being dialled
		g.disconnect()
	}
	first, leaving, to := len(g.links) == 1, u.leaving, g.Gateway
	u.mu.Unlock()
	if leaving {
		_ = l.Leave() // a broken connection gets no streams anyway
	}
	if first {
		u.log.Info("connected to gateway", "gateway", to.Name, "address", to.Address)
	}
	u.changed()
}

func (u *uplinks) removeLink(g *gateway, l *link) {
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
		u.wg.Go(func() { u.serve(req, user) })
	}
}

// leave asks all gateways to send no new streams. Open streams continue.
func (u *uplinks) leave() {
	u.mu.Lock()
	u.leaving = true
	links := u.links()
	u.mu.Unlock()
	for _, l := range links {
		_ = l.Leave() // a broken connection gets no streams anyway
	}
}

// closeIdle closes connections that have had no stream for a while, since gateways limit
// the connections per host. It returns how many are left.
func (u *uplinks) closeIdle() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := u.links()
	for _, l := range all {
		l.idleChecks++
		if l.Streams() > 0 {
			l.idleChecks = 0
		} else if l.idleChecks == idleChecksMax {
			go func() { _ = l.Close() }() // removeLink closes it again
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

// states returns the state of the connections to each gateway.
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

// close waits for all connections to end. Their context must be cancelled already.
func (u *uplinks) close() { u.wg.Wait() }
