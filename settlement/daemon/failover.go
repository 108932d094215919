package daemon

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/leader/evict"
	"github.com/joulecloud/joule/settlement/leader/silence"
)

// FailoverConfig is the failover block of server.hcl: when a host is gone, and what
// the leader does then. It should be the same on every server.
type FailoverConfig struct {
	LostAfter string `hcl:"lost_after,optional"` // the silence after which a host is gone; 5s in a datacenter, 10s in the crowd
	Purge     *bool  `hcl:"purge,optional"`      // its node is purged, so that Nomad replaces its work at once; true
}

// lostAfterMin leaves time to detect a mass failure before the first eviction.
const lostAfterMin = silence.Quiet + 2*time.Second

// evictor returns the configuration of the evictor, or what is wrong with the block.
func (c *FailoverConfig) evictor() (evict.Config, error) {
	cfg := evict.Default()
	if c == nil {
		return cfg, nil
	}
	if c.LostAfter != "" {
		d, err := time.ParseDuration(c.LostAfter)
		if err != nil || d < lostAfterMin {
			return cfg, fmt.Errorf("failover: lost_after: want a duration of at least %s such as 10s, got %q", lostAfterMin, c.LostAfter)
		}
		cfg.Datacenter, cfg.Crowd = d, d
	}
	if c.Purge != nil {
		cfg.Purge = *c.Purge
	}
	return cfg, nil
}
