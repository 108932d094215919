package server

import (
	"cmp"
	"crypto/ed25519"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/internal/geo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/overview"
)

const (
	// gatewaysMax is how many may follow a server.
	gatewaysMax = 64
	// gatewayGrace is how long a disconnected gateway stays on the list that hosts get. It goes
	// on serving with its last table, and needs their tunnels.
	gatewayGrace = 30 * time.Second
	// gatewayWarmUp is how long a newly started server waits before it sends hosts the list of
	// gateways. An incomplete list would make them drop the others.
	gatewayWarmUp = 2 * time.Second
)

// gateways tracks the gateways that are connected to this server, or were within
// gatewayGrace.
type gateways struct {
	mu           sync.Mutex
	known        map[string]*gateway // by public key
	seen         map[string]*gateway // the last one of each name that had a token of its own
	tokens       gatewayTokens
	version      uint64    // of the list for hosts; 0: there is none yet
	ready        time.Time // when hosts are told at the earliest
	changedPools map[ledger.PoolID]struct{}
	news         chan struct{} // see Demands
}

// gateway is one gateway with its last reported loads.
type gateway struct {
	*joulev1.Gateway
	hello        *joulev1.GatewayHello
	domain       string
	release      string
	at           *geo.Point // nil: not known
	checksKeys   bool
	forUsers     overview.Gateway
	loads        map[uint32]*joulev1.ServiceLoad // by pool
	means        map[uint32]average
	baselines    map[uint32][]baseline
	probe        *joulev1.GatewayProbe // nil: it has sent none
	connected    time.Time
	disconnected time.Time // zero: it is connected
}

func newGateways() gateways {
	return gateways{known: map[string]*gateway{}, seen: map[string]*gateway{}, ready: time.Now().Add(gatewayWarmUp),
		changedPools: map[ledger.PoolID]struct{}{}, news: make(chan struct{}, 1)}
}

// checkHello validates a gateway's first message.
func checkHello(h *joulev1.GatewayHello) error {
	const nameMax = 255
	g := h.GetGateway()
	if h == nil || g == nil {
		return invalid("follow: want hello first, with a gateway")
	}
	if host, port, err := net.SplitHostPort(g.Address); err != nil || host == "" || port == "" || len(g.Address) > nameMax {
		return invalid("gateway.address: want host:port that hosts can dial, got %.80q", g.Address)
	}
	if len(g.PublicKey) != ed25519.PublicKeySize {
		return invalid("gateway.public_key: want %d bytes, got %d", ed25519.PublicKeySize, len(g.PublicKey))
	}
	if g.Name == "" || len(g.Name) > nameMax || len(h.Domain) > nameMax {
		return invalid("gateway.name, domain: want a name of at most %d bytes, and a domain that is no longer, got %.80q and %.80q", nameMax, g.Name, h.Domain)
	}
	if _, err := geo.PointOf(h.Coordinates); err != nil && len(h.Coordinates) > 0 {
		return invalid("coordinates: %v", err)
	}
	return nil
}

// add registers a connected gateway. Call end when it disconnects.
func (gs *gateways) add(h *joulev1.GatewayHello) (g *gateway, end func(), err error) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	key := string(h.Gateway.PublicKey)
	old := gs.known[key]
	if old == nil && len(gs.known) >= gatewaysMax {
		return nil, nil, overloaded(gatewayGrace, "%d gateways follow this server", gatewaysMax)
	}
	g = &gateway{Gateway: h.Gateway, hello: h, domain: strings.ToLower(h.Domain), loads: map[uint32]*joulev1.ServiceLoad{}, means: map[uint32]average{}}
	g.baselines, g.connected = map[uint32][]baseline{}, time.Now()
	g.forUsers = overview.Gateway{Name: g.Name, Domain: g.domain, PlainHTTP: h.PlainHttp, ACME: h.Acme, Port: h.Port, TCP: h.TcpPorts, MySQL: h.MysqlPorts}
	g.checksKeys, g.release = h.ChecksKeys, h.Version
	if at, err := geo.PointOf(h.Coordinates); err == nil {
		g.at = &at
	}
	gs.known[key] = g
	gs.remember(g)
	if old == nil || old.Address != g.Address {
		gs.version++
	}
	return g, func() {
		gs.mu.Lock()
		defer gs.mu.Unlock()
		g.disconnected = time.Now() // if it has reconnected, known has a newer entry
	}, nil
}

// list returns the list of gateways for hosts, and its version; 0 if there is none yet.
func (gs *gateways) list(now time.Time) (uint64, []*joulev1.Gateway) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for key, g := range gs.known {
		if !g.disconnected.IsZero() && now.Sub(g.disconnected) > gatewayGrace {
			delete(gs.known, key)
			gs.version++
		}
	}
	if now.Before(gs.ready) {
		return 0, nil
	}
	out := make([]*joulev1.Gateway, 0, len(gs.known))
	for _, g := range gs.known {
		out = append(out, g.Gateway)
	}
	slices.SortFunc(out, func(a, b *joulev1.Gateway) int { return cmp.Compare(string(a.PublicKey), string(b.PublicKey)) })
	return gs.version, out
}

// recordLoads stores a gateway's load reports and signals Demands.
func (gs *gateways) recordLoads(g *gateway, loads []*joulev1.ServiceLoad) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	now := time.Now()
	for _, l := range loads {
		if _, ok := g.loads[l.Pool]; ok || len(g.loads) < loadsMax {
			g.noteBaseline(l, now)
			g.loads[l.Pool] = l
			g.means[l.Pool] = g.means[l.Pool].next(now, l)
			gs.changedPools[ledger.PoolID(l.Pool)] = struct{}{}
		}
	}
	select {
	case gs.news <- struct{}{}:
	default:
	}
}

// recordProbe stores a gateway's latest probe.
func (gs *gateways) recordProbe(g *gateway, probe *joulev1.GatewayProbe) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	probe.UnixMs = time.Now().UnixMilli()
	g.probe = probe
}

// loadsMax bounds the services of one gateway.
const loadsMax = 1 << 17

// load sums a pool's load over the connected gateways.
func (gs *gateways) load(pool uint32) *joulev1.ServiceLoad {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	sum := &joulev1.ServiceLoad{Pool: pool}
	slots := map[uint64]uint32{}
	for _, g := range gs.known {
		l := g.loads[pool]
		if l == nil || !g.disconnected.IsZero() {
			continue
		}
		sum.InFlight += l.InFlight
		sum.Websockets += l.Websockets
		sum.Waiting += l.Waiting
		sum.Requests += l.Requests
		sum.Repeats += l.Repeats
		sum.Failures += l.Failures
		sum.InBytes += l.InBytes
		sum.OutBytes += l.OutBytes
		sum.Callers = addCallerLoads(sum.Callers, l.Callers)
		for _, s := range l.Slots {
			slots[s.LeaseId] += s.InFlight
		}
	}
	for _, lease := range slices.Sorted(maps.Keys(slots)) {
		sum.Slots = append(sum.Slots, &joulev1.SlotLoad{LeaseId: lease, InFlight: slots[lease]})
	}
	return sum
}

// domains are those of the gateways that follow.
func (gs *gateways) domains() []string {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	var out []string
	for _, g := range gs.known {
		if g.disconnected.IsZero() && g.domain != "" {
			out = append(out, g.domain)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// connected returns how users reach the gateways that follow.
func (gs *gateways) connected() (out []overview.Gateway) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.known {
		if g.disconnected.IsZero() {
			out = append(out, g.forUsers)
		}
	}
	return out
}

// sendGateways sends the list of gateways to a host that runs a service or a caller, if it has changed.
func (s *sessionServer) sendGateways(sess *session, members []*joulev1.Member) error {
	if s.cfg.Services == nil {
		return nil
	}
	s.gateways.readTokens(s.node, tokensEvery)
	version, list := s.gateways.list(time.Now())
	if version == sess.members.gateways || version == 0 {
		return nil
	}
	serves := len(sess.members.callers) > 0
	if err := s.node.ReadHere(func(l *ledger.Ledger) {
		for _, m := range members {
			at, _ := l.Place(ledger.LeaseID(m.LeaseId))
			serves = serves || at.Pool != 0 && at.Host == sess.host.ID && s.cfg.Services.Serves(at.Pool)
		}
	}); err != nil || !serves {
		return err
	}
	sess.members.gateways = version
	return sess.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Gateways{Gateways: &joulev1.Gateways{Gateways: list, Revoked: s.gateways.revokedTokens()}}})
}
