package relay

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// A connection through a gateway that has lost power would hang for keepalive.Limit. While tasks have
// private connections and there is another gateway, the relay pings all gateways, and gives up sooner
// on those that carry such connections. It counts pings rather than time, so that a pause of its own accuses nobody.
const (
	pingEvery = 200 * time.Millisecond
	// lostAfter is how many pings in a row a gateway may leave unanswered, beyond two round trips.
	lostAfter = 5
	// steadyAfter is how many pings another gateway must have answered meanwhile. Otherwise the host's
	// own line may be at fault.
	steadyAfter = 3
)

// pulse counts a gateway's recent answers.
type pulse struct {
	missed   int // in a row
	answered int // since it last missed steadyAfter in a row
}

func (p *pulse) note(heard bool) {
	if heard {
		p.missed = 0
		p.answered++
		return
	}
	p.missed++
	if p.missed >= steadyAfter {
		p.answered = 0
	}
}

func (l *link) hasCalls() bool { return l.calls.Load() > 0 }

func (l *link) timePing() {
	began := time.Now()
	l.Ping()
	l.roundTrip.Store(int64(time.Since(began)))
}

// isLost reports whether private connections have waited too long for the gateway. A lost packet takes
// longer to repeat on a long line. The caller holds mu.
func (g *gateway) isLost() bool {
	return slices.ContainsFunc(g.links, func(l *link) bool {
		roundTrip := time.Duration(l.roundTrip.Load())
		return l.hasCalls() && g.pulse.missed >= lostAfter+int(2*roundTrip/pingEvery)
	})
}

// watchGateways runs until the relay ends.
func (u *uplinks) watchGateways() {
	for machine.Sleep(u.ctx, pingEvery) {
		u.checkPulses()
	}
}

// checkPulses closes the connections to lost gateways, and pings the others.
func (u *uplinks) checkPulses() {
	u.mu.Lock()
	defer u.mu.Unlock()
	watching := len(u.gateways) > 1 && slices.ContainsFunc(u.links(), (*link).hasCalls)
	anySteady := false
	for _, g := range u.gateways {
		if !watching || len(g.links) == 0 {
			g.pulse = pulse{}
			continue
		}
		heard := false
		for _, l := range g.links {
			heard = l.Heard() || heard
			go l.timePing()
		}
		g.pulse.note(heard)
		anySteady = anySteady || g.pulse.answered >= steadyAfter
	}
	for _, g := range u.gateways {
		if anySteady && g.isLost() {
			u.log.Warn("gateway doesn't answer: its connections are reset", "gateway", g.Name)
			g.pulse = pulse{}
			g.disconnect()
		}
	}
}
