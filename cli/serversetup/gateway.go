package serversetup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/settlement/access"
)

// Gateway is a gateway on the first server of a new cluster.
type Gateway struct {
	Domain    string
	ACMEEmail string // "": plain HTTP

	Check func(ctx context.Context, configPath string) error // as `joule gateway --check`
}

const gatewayConfig = `# Written by joule server init. After a change: joule gateway --config FILE --check && systemctl restart joule-gateway
name       = %q
domain     = %q
servers    = [%q]
ca_file    = %q
token_file = %q
advertise  = %q
http       = ":80"
`

const gatewayACMEConfig = `https      = ":443"

acme {
  email   = %q
  storage = "/var/lib/joule-gateway"
}
`

// gatewayHostsPort takes hosts' connections where the gateway has no HTTPS port to share with them.
const gatewayHostsPort = 7436

// GatewayConfigPath returns the configuration file of the gateway on this machine.
func (m *Machine) GatewayConfigPath() string {
	return filepath.Join(filepath.Dir(m.ConfigPath), "gateway", "gateway.hcl")
}

// writeGateway configures a gateway, and adds its token to tokensFile.
func (m *Machine) writeGateway(ctx context.Context, g *Gateway, tokenName, caFile, tokensFile string) error {
	hostsPort, rest := uint64(gatewayHostsPort), fmt.Sprintf("hosts      = \":%d\"\n", gatewayHostsPort)
	if g.ACMEEmail != "" {
		hostsPort, rest = 443, fmt.Sprintf(gatewayACMEConfig, g.ACMEEmail)
	}
	if m.Port == hostsPort || m.Port == 80 {
		return fmt.Errorf("--port: the gateway needs port %d", m.Port)
	}
	if m.Supervised() { // otherwise the operator can change the ports before the first start
		if err := checkFree(":80", hostPort("", hostsPort)); err != nil {
			return fmt.Errorf("--domain: the gateway can't %w", err)
		}
	}
	secret, token, err := access.New(tokenName, access.Gateway, "")
	if err != nil {
		return err
	}
	if err := access.Append(tokensFile, token); err != nil {
		return err
	}
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	dir := filepath.Dir(m.GatewayConfigPath())
	config := fmt.Sprintf(gatewayConfig, m.Name, g.Domain, m.URL(), filepath.Join(dir, "ca.pem"), filepath.Join(dir, "token"), hostPort(m.Address, hostsPort))
	err = m.writeDir(dir, gatewayService, map[string][]byte{"gateway.hcl": []byte(config + rest), "ca.pem": ca, "token": []byte(secret + "\n")})
	if err != nil {
		return err
	}
	m.RunsGateway = true
	return g.Check(ctx, m.GatewayConfigPath())
}
