package failover

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/witness"
)

// Config holds a controller's times.
type Config struct {
	Tick time.Duration // between two reconciliations
	// Suspect is how long a holder may be silent before the leader asks the other servers about
	// it.
	Suspect time.Duration
	// Margin is how long the leader waits after a term has expired; at least marginMin.
	Margin time.Duration
	// CoolOff is how long a host that fell silent gets no slot while others can have it.
	CoolOff time.Duration
	Guard   Guard
}

// What the margin has to cover; model/README.md says why, and where the figures are from.
const (
	freezeMax = 25 * time.Millisecond // how long a task may run on after its term
	// How much slower a host's clock may run than a server's: chronyd's greatest slew. Hosts
	// shorten each term by a tenth to allow for it.
	driftPPM  = 83_333
	marginMin = freezeMax*1e6/(1e6-driftPPM) + 1 // freezeMax on a server's clock
)

// check returns what is wrong with the times.
func (c *Config) check() error {
	if c.Margin < marginMin {
		return fmt.Errorf("the margin after a term must be at least %s, else two hosts could run one slot; got %s", marginMin, c.Margin)
	}
	return nil
}

// Default returns the times that suit heartbeats every 100 ms.
func Default() Config {
	return Config{Tick: 20 * time.Millisecond, Suspect: 250 * time.Millisecond, Margin: 50 * time.Millisecond, CoolOff: time.Minute,
		Guard: Guard{MassPPM: 200_000, MassWait: 30 * time.Second, Watch: 2 * witness.TermDefault}}
}
