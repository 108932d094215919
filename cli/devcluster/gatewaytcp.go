package devcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/settlement/loopback"
)

// GatewayCAFile is the authority of the certificate at the gateway's TCP port.
func (c *Cluster) GatewayCAFile() string {
	return filepath.Join(c.cfg.Dir, "gateway-tcp", "joule-ca.pem")
}

// gatewayTCP makes a port and a certificate for TCP services, and returns their lines of gateway.hcl.
func (c *Cluster) gatewayTCP(ctx context.Context) (_ string, err error) {
	if !c.cfg.GatewayTCP {
		return "", nil
	}
	dir := filepath.Dir(c.GatewayCAFile())
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	for _, args := range [][]string{
		{"tls", "ca", "create", "--dir", dir},
		{"tls", "cert", "create", "--dir", dir, "--ca", c.GatewayCAFile(), "--ca-key", filepath.Join(dir, "joule-ca-key.pem"), "--dns", "*." + c.Gateway.Domain, "run"},
	} {
		if _, err := run(ctx, nil, append([]string{c.cfg.Joule}, args...)...); err != nil {
			return "", err
		}
	}
	c.Gateway.TCP, err = loopback.Reserve()
	return fmt.Sprintf("tcp = [%q]\ncertificate {\n  cert_file = %q\n  key_file = %q\n}\n", c.Gateway.TCP, filepath.Join(dir, "run.pem"), filepath.Join(dir, "run-key.pem")), err
}
