package devcluster

import (
	"context"
	"net"
	"path/filepath"

	"github.com/joulecloud/joule/settlement/loopback"
)

// Gateway leads users to the cluster's services.
type Gateway struct {
	*Process
	Addr   string // where users come, without TLS
	Domain string
	TCP    string // where users of TCP services come; "": see Config.GatewayTCP

	hosts string // where hosts come
}

// takeGatewayPorts reserves the gateway's addresses, and makes the one for hosts reachable from their
// networks.
func (c *Cluster) takeGatewayPorts() (err error) {
	if c.cfg.GatewayDomain == "" {
		return nil
	}
	g := &Gateway{Domain: c.cfg.GatewayDomain}
	g.Addr, err = address(c.cfg.GatewayAddr)
	if err == nil {
		g.hosts, err = loopback.Reserve()
	}
	c.Gateway, c.cfg.Reachable = g, append(c.cfg.Reachable, g.hosts)
	return err
}

// startGateway starts the gateway and waits until it answers.
func (c *Cluster) startGateway(ctx context.Context) error {
	g := c.Gateway
	if g == nil {
		return nil
	}
	say(c.cfg.Out, "starting gateway            http://%s", g.Addr)
	file := filepath.Join(c.cfg.Dir, "gateway.hcl")
	tcp, err := c.gatewayTCP(ctx)
	if err != nil {
		return err
	}
	if err := writeFile(file, "domain    = %q\nhttp      = %q\nhosts     = %q\nadvertise = %q\n%s", g.Domain, g.Addr, g.hosts, g.hosts, c.GatewayAccess()+tcp); err != nil {
		return err
	}
	g.Process = c.process("gateway", c.cfg.Joule, "gateway", "-config", file)
	if err := g.Start(); err != nil {
		return err
	}
	return g.until(ctx, "gateway", func(ctx context.Context) error {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", g.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
