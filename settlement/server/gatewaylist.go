package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/overview"
)

const (
	// invitedFor is how long a gateway that has never connected counts as invited.
	invitedFor = time.Hour
	// retiredAfter is how long a gateway is missed whose token another one uses. `gateway remove` can't remove it.
	retiredAfter = 24 * time.Hour
	// tokensEvery is how often the gateways' tokens are read from the ledger.
	tokensEvery = time.Second
	// seenMax bounds the gateways that a server remembers.
	seenMax = 4 * gatewaysMax
)

// gatewayTokens are the ledger's tokens of role gateway.
type gatewayTokens struct {
	read    time.Time
	valid   []ledger.Person
	revoked []string // names
}

// readTokens brings the tokens up to date if they are older than maxAge, and forgets the gateways whose
// access has ended.
func (gs *gateways) readTokens(n Node, maxAge time.Duration) {
	gs.mu.Lock()
	isDue := time.Since(gs.tokens.read) >= maxAge
	if isDue {
		gs.tokens.read = time.Now()
	}
	gs.mu.Unlock() // readers of the ledger take it
	if !isDue {
		return
	}
	tokens := gatewayTokens{read: time.Now()}
	err := n.ReadHere(func(l *ledger.Ledger) {
		for number := range l.PersonCount() {
			p, _ := l.PersonByNumber(number + 1)
			switch {
			case p.Role != access.Gateway:
			case p.Revoked:
				tokens.revoked = append(tokens.revoked, p.Name)
			default:
				tokens.valid = append(tokens.valid, p)
			}
		}
	})
	if err != nil {
		return // the node starts or stops
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if len(tokens.revoked) != len(gs.tokens.revoked) {
		gs.version++
	}
	gs.tokens = tokens
	isRevoked := func(_ string, g *gateway) bool { return slices.Contains(tokens.revoked, g.TokenName) }
	maps.DeleteFunc(gs.known, isRevoked)
	maps.DeleteFunc(gs.seen, isRevoked)
}

// remember notes a gateway with a token of its own, so that it is missed when it is gone; mu is held.
func (gs *gateways) remember(g *gateway) {
	if g.TokenName == "" {
		return
	}
	maps.DeleteFunc(gs.seen, func(name string, old *gateway) bool { // it may have been renamed
		return name == g.Name || old.TokenName == g.TokenName && old.Address == g.Address
	})
	if len(gs.seen) < seenMax {
		gs.seen[g.Name] = g
	}
}

// isRetired reports whether a gateway has long been gone, while another is connected with its token; mu is held.
func (gs *gateways) isRetired(_ string, g *gateway) bool {
	if g.disconnected.IsZero() || time.Since(g.disconnected) < retiredAfter {
		return false
	}
	for _, other := range gs.known {
		if other.disconnected.IsZero() && other.TokenName == g.TokenName {
			return true
		}
	}
	return false
}

func (gs *gateways) revokedTokens() []string {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	return gs.tokens.revoked
}

// statuses returns the gateways that are connected, were connected with a token of their own, or are invited.
func (gs *gateways) statuses(n Node, tokensAge time.Duration) []*joulev1.GatewayStatus {
	gs.readTokens(n, tokensAge)
	gs.mu.Lock()
	defer gs.mu.Unlock()
	maps.DeleteFunc(gs.seen, gs.isRetired)
	byName := map[string]*joulev1.GatewayStatus{}
	for name, g := range gs.seen {
		byName[name] = g.status()
	}
	for _, g := range gs.known {
		if g.disconnected.IsZero() {
			byName[g.Name] = g.status()
		}
	}
	for _, p := range gs.tokens.valid {
		name, invited := joulev1.GatewayOfToken(p.Name)
		if !invited {
			continue
		}
		if byName[name] == nil {
			byName[name] = &joulev1.GatewayStatus{Name: name, State: overview.GatewayUnreachable}
		}
		status := byName[name]
		if status.Address == "" && time.Since(time.UnixMilli(int64(p.Created))) < invitedFor {
			status.State, status.SinceUnixMs = overview.GatewayInvited, int64(p.Created)
		}
		if !slices.Contains(status.TokenNames, p.Name) {
			status.TokenNames = append(status.TokenNames, p.Name)
		}
	}
	var all []*joulev1.GatewayStatus
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		all = append(all, byName[name])
	}
	return all
}

// status describes the gateway; mu is held.
func (g *gateway) status() *joulev1.GatewayStatus {
	status := &joulev1.GatewayStatus{Name: g.Name, State: overview.GatewayConnected, SinceUnixMs: g.connected.UnixMilli(), Address: g.Address, Domain: g.domain, Version: g.release, Probe: g.probe}
	if !g.disconnected.IsZero() {
		status.State, status.SinceUnixMs = overview.GatewayUnreachable, g.disconnected.UnixMilli()
	}
	if g.TokenName != "" {
		status.TokenNames = []string{g.TokenName}
	}
	return status
}

// withTokenName returns a hello that names the caller's token. An invited gateway can't take another's name.
func withTokenName(hello *joulev1.GatewayHello, id access.Identity) (*joulev1.GatewayHello, error) {
	hello = proto.CloneOf(hello)
	hello.Gateway.TokenName = ""
	if id.Role != access.Gateway {
		return hello, nil
	}
	hello.Gateway.TokenName = id.Name
	if name, invited := joulev1.GatewayOfToken(id.Name); invited && name != hello.Gateway.Name {
		return nil, forbidden("gateway.name: this token is for the gateway %q, got %q", name, hello.Gateway.Name)
	}
	return hello, nil
}

// ListGateways implements SettlementServiceHandler.
func (s *Server) ListGateways(ctx context.Context, _ *joulev1.ListGatewaysRequest) (*joulev1.ListGatewaysResponse, error) {
	measured := map[string]uint32{}
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		for id := range ledger.HostID(l.HostCount()) {
			for _, r := range l.Location(id + 1).RoundTrips {
				measured[r.Gateway]++
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	all := s.followers.gateways.statuses(s.node, 0)
	for _, g := range all {
		g.MeasuredHosts = measured[g.Name]
	}
	return &joulev1.ListGatewaysResponse{Gateways: all}, nil
}
