package server

import (
	"context"
	"encoding/hex"
	"slices"

	"github.com/joulecloud/joule/internal/geo"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/locator"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Locate implements JoinServiceHandler.
func (s *Server) Locate(ctx context.Context, r *joulev1.LocateRequest) (*joulev1.LocateResponse, error) {
	host, err := s.authenticate(ctx, "Locate", r.Auth, hex.EncodeToString(r.Nonce))
	if err != nil {
		return nil, err
	}
	if host.Retired {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "host %q is retired", host.Name)
	}
	return s.locator.Step(ctx, &host, r)
}

// measuring returns the connected gateways that measure hosts.
func (gs *gateways) measuring() (out []locator.Gateway) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.known {
		if g.disconnected.IsZero() && g.Measures && nomad.IsGatewayName(g.Name) {
			out = append(out, locator.Gateway{Gateway: g.Gateway, At: g.at})
		}
	}
	return out
}

// SetCountry implements SettlementServiceHandler.
func (s *Server) SetCountry(ctx context.Context, r *joulev1.SetCountryRequest) (*joulev1.HostLocation, error) {
	cmd := &ledger.SetCountry{Host: r.Host, Overrule: r.Overrule}
	if r.Country != "" {
		var err error
		if cmd.Country, err = geo.Country(r.Country); err != nil {
			return nil, invalid("country: %v", err)
		}
	}
	if r.Overrule && callerOf(ctx).id.Role != access.Operator {
		return nil, forbidden("overrule: only an operator can overrule a measurement")
	}
	if _, err := s.submit(ctx, r.Key, cmd); err != nil {
		return nil, err
	}
	return show(ctx, s, func(n names) *joulev1.HostLocation {
		host, _ := n.l.Host(r.Host)
		return apiLocation(n.l.Location(host.ID))
	})
}

func apiLocation(at ledger.Location) *joulev1.HostLocation {
	out := &joulev1.HostLocation{Country: at.Country, Refuted: at.WhyNotIn(at.Country)}
	for _, r := range at.RoundTrips {
		out.RoundTrips = append(out.RoundTrips, &joulev1.RoundTrip{Gateway: r.Gateway, RoundTripMs: r.Ms})
	}
	return out
}

// checkLocation refuses a lease on a host that isn't where its job must run (rules H5, H6). A host on the
// shortlist was near enough when it was ranked, and a slow day of its line must not keep its task from restarting.
func checkLocation(l *ledger.Ledger, host *ledger.Host, task *nomad.Task) error {
	wanted := task.Location
	if slices.Contains(task.Shortlisted, host.Name) {
		wanted.Near = ""
	}
	at := l.Location(host.ID)
	if why := market.Misplaced(wanted, &at); why != "" {
		return refuse(joulev1.ErrorReason_ERROR_REASON_WRONG_NODE, "host %q is among the hosts %s", host.Name, why)
	}
	return nil
}
