package relay

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// A connection through a gateway that has lost power would hang for keepalive.Limit. While tasks have
// private connections and there is another gateway, the relay pings all gateways and gives up sooner.
// It counts pings rather than time, so that a pause of its own accuses nobody.
const (
	pingEvery = 200 * time.Millisecond
	// lostAfter is how many pings in a row a gateway may leave unanswered.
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
	watching := u.calls.Load() > 0 && len(u.gateways) > 1
	anySteady := false
	for _, g := range u.gateways {
		if !watching || len(g.links) == 0 {
			g.pulse = pulse{}
			continue
		}
		heard := false
		for _, l := range g.links {
			heard = l.Heard() || heard
			go l.Ping()
		}
		g.pulse.note(heard)
		anySteady = anySteady || g.pulse.answered >= steadyAfter
	}
	for _, g := range u.gateways {
		if anySteady && g.pulse.missed >= lostAfter {
			u.log.Warn("gateway doesn't answer: its connections are reset", "gateway", g.Name)
			g.pulse = pulse{}
			g.disconnect()
		}
	}
}
