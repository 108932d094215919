package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"

	"github.com/joulecloud/joule/settlement/internal/hostfront"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/reload"
)

// hostFront returns the front for hosts' Nomad clients. It reaches Nomad as a directly connected host would.
func (c *Config) hostFront(l hostfront.Ledger, hosts newHosts, state *nomadstate.Mirror) (*hostfront.Front, error) {
	token, err := reload.New(c.token, c.NomadTokenFile)
	if err != nil {
		return nil, err
	}
	return hostfront.New(l, hostfront.Nomad{
		Settings: hosts.rpcSettings,
		Token:    func() string { return cmp.Or(token.Get(), os.Getenv("NOMAD_TOKEN")) },
		Mirror:   state,
	}), nil
}

func (n newHosts) rpcSettings(ctx context.Context) (hostfront.Settings, error) {
	client, err := n.NomadClient(ctx)
	if err != nil {
		return hostfront.Settings{}, err
	}
	settings := hostfront.Settings{Servers: client.Servers, Region: client.Region}
	if len(client.CaPem) == 0 {
		return settings, nil
	}
	pair, err := tls.X509KeyPair(client.CertPem, client.KeyPem)
	if err != nil {
		return settings, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(client.CaPem) // NomadClient has checked the file
	settings.TLS = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, Certificates: []tls.Certificate{pair}, ServerName: "server." + client.Region + ".nomad"}
	return settings, nil
}

// forbidsDirect reports whether no host may be given Nomad's addresses and certificate.
func (c *NomadClientsConfig) forbidsDirect() bool {
	return c != nil && c.Direct != nil && !*c.Direct
}
