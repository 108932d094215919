package devcluster

import (
	"errors"
	"time"

	"github.com/joulecloud/joule/settlement/loopback"
)

// configureNomadLink adds the keys to hostd.hcl with which hostd serves the host's Nomad client.
func (c *Cluster) configureNomadLink(h *Host) (err error) {
	h.nomadLink, err = loopback.Reserve()
	if err != nil {
		return err
	}
	return appendFile(h.ConfigFile(), "nomad_link = %q\nartifact_hosts = [%s]\n", h.nomadLink, quoted(c.cfg.Reachable))
}

// MoveToLink reconfigures a directly connected host as `joule join` does, and stops its Nomad client. The
// caller then ends hostd and starts the client, whose plugin starts another hostd.
func (c *Cluster) MoveToLink(h *Host) error {
	if !h.Direct {
		return errors.New("the host already connects through hostd")
	}
	h.Direct = false
	if err := h.Agent.Stop(20 * time.Second); err != nil {
		return err
	}
	if err := c.configureNomadLink(h); err != nil {
		return err
	}
	return c.configureClient(h)
}
