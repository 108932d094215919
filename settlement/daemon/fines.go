package daemon

import (
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/leader/enforce"
	"github.com/joulecloud/joule/settlement/money"
)

// FinesConfig is the fines block of server.hcl: what the leader does about
// offences that the cluster can prove by itself. It should be the same on every
// server. Without it offences are simulated.
type FinesConfig struct {
	Mode      string `hcl:"mode,optional"`       // off, simulate (the log says what would be fined), on; leases of lost hosts are closed in any
	Silence   string `hcl:"silence,optional"`    // after which a host may count as lost; 10m
	MassShare string `hcl:"mass_share,optional"` // of the hosts: where more are silent at once, none is lost; 20%
}

// silenceMin is the longest slot lease. It suits demos: a real host needs minutes to reboot.
const silenceMin = 10 * time.Second

// enforcer returns the configuration of the enforcer, or every fault of the block.
func (c *FinesConfig) enforcer() (enforce.Config, error) {
	cfg := enforce.Default()
	if c == nil {
		return cfg, nil
	}
	var errs []error
	switch c.Mode {
	case "off":
		cfg.Mode = enforce.Off
	case "", "simulate":
	case "on":
		cfg.Mode = enforce.On
	default:
		errs = append(errs, fmt.Errorf("mode: want off, simulate or on, got %q", c.Mode))
	}
	if c.Silence != "" {
		d, err := time.ParseDuration(c.Silence)
		if err != nil || d < silenceMin {
			errs = append(errs, fmt.Errorf("silence: want a duration of at least %s such as 10m, got %q", silenceMin, c.Silence))
		}
		cfg.Rules.Silence, cfg.Rules.LeaderAge = d, d
		if d < time.Minute {
			cfg.Interval = d / 10
		}
	}
	if c.MassShare != "" {
		ppm, err := money.ParsePPM("mass_share", c.MassShare)
		errs = append(errs, err)
		cfg.Rules.MassPPM = ppm
	}
	if err := errors.Join(errs...); err != nil {
		return cfg, fmt.Errorf("fines: %w", err)
	}
	return cfg, nil
}
