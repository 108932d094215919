package hostd

import (
	"net/netip"
	"net/url"

	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/internal/nomadlink"
)

// validateNomadLink checks the keys nomad_link and artifact_hosts.
func (c *Config) validateNomadLink(bad func(format string, args ...any)) {
	addr, err := netip.ParseAddrPort(c.NomadLink)
	if c.NomadLink != "" && (err != nil || !addr.Addr().Is4() || !addr.Addr().IsLoopback() || addr.Port() == 0) {
		bad("nomad_link: must be an IPv4 loopback address and port, such as \"127.0.0.1:647\" (got %q)", c.NomadLink)
	}
	for i, host := range c.ArtifactHosts {
		u, err := url.Parse("http://" + host)
		if err != nil || host == "" || u.Host != host {
			bad("artifact_hosts[%d]: must be a host or host:port, such as \"files.lan:8080\" (got %q)", i, host)
		}
	}
}

// startNomadLink serves the host's Nomad client, unless that connects to Nomad directly.
func (d *daemon) startNomadLink() {
	if d.cfg.NomadLink == "" {
		return
	}
	d.nomadLink = &nomadlink.Port{Address: d.cfg.NomadLink, Servers: d.sessions, Downloads: image.PublicTransport(d.cfg.ArtifactHosts), Tasks: checkedTasks{d}, Log: d.log}
	d.wg.Go(func() { d.nomadLink.Run(d.ctx) })
}

func (d *daemon) nomadLinkFault() string {
	if d.nomadLink == nil {
		return ""
	}
	return d.nomadLink.Fault()
}
