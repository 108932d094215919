package gateway

import (
	"crypto/ed25519"
	"time"

	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// equallyNear is the difference in round trips that doesn't matter.
	equallyNear = 10 * time.Millisecond
	// unmeasured stands for the round trip of a host that hasn't been measured, such as an older one.
	unmeasured = time.Second
)

// measurer is Tunnels that know how far hosts are.
type measurer interface {
	RoundTrip(host ed25519.PublicKey) (_ time.Duration, measured bool)
}

// RoundTrip implements measurer.
func (h Hosts) RoundTrip(host ed25519.PublicKey) (time.Duration, bool) {
	return h.Gateway.RoundTrip(host)
}

// roundTrip returns the distance of the task's host.
func (in *instance) roundTrip() time.Duration {
	if in.measurer == nil {
		return unmeasured
	}
	if roundTrip, measured := in.measurer.RoundTrip(in.host); measured {
		return roundTrip
	}
	return unmeasured
}

// isBusy reports whether half of a task's room is taken, so that farther tasks should share the load; mu is held.
func (s *service) isBusy(in *instance, c claim) bool {
	return 2*in.inFlight >= int(s.spec.MaxConcurrency) || c.upgrade && s.spec.MaxWebsockets != 0 && 2*in.upgrades >= int(s.spec.MaxWebsockets)
}

// nearestIdle returns the nearest task that could take a claim and isn't busy, or nil; mu is held.
func (s *service) nearestIdle(now time.Time, c claim) (nearest *instance) {
	for _, in := range s.instances {
		if s.takes(in, now, c) && !s.isBusy(in, c) && (nearest == nil || in.roundTrip() < nearest.roundTrip()) {
			nearest = in
		}
	}
	return nearest
}

// tellDistance tells a host how far the nearest holder of a service is, so that it can choose a gateway (rule W13).
func (s *service) tellDistance(call *tunnel.Call) {
	nearest := unmeasured
	s.mu.Lock()
	for _, in := range s.instances {
		if in.serves() {
			nearest = min(nearest, in.roundTrip())
		}
	}
	s.mu.Unlock()
	_ = call.TellDistance(nearest) // the host doesn't wait for a far gateway
}
