package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"

	"github.com/joulecloud/joule/internal/atomicfile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/nomadadmin"
	"github.com/joulecloud/joule/settlement/internal/tenants"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// NomadServerConfig is the nomad_server block of server.hcl. It says that Nomad serves this cluster alone,
// so the servers bootstrap its ACLs, and back its state up with the ledger.
type NomadServerConfig struct {
	CertFile      string `hcl:"cert_file"` // of Nomad's servers; its CA is nomad_clients.ca_file
	KeyFile       string `hcl:"key_file"`
	GossipKeyFile string `hcl:"gossip_key_file,optional"` // only passed on to servers that join
}

func (c *Config) validateNomadServer() error {
	if c.NomadServer == nil {
		return nil
	}
	if c.NomadTokenFile == "" || c.SecretsKeyFile == "" || c.NomadClients == nil || c.NomadClients.CAFile == "" {
		return errors.New("nomad_server: needs nomad_token_file, secrets_key_file and nomad_clients.ca_file")
	}
	return nil
}

// nomadServerTLS returns how this server connects as one of Nomad's servers; nil without the block.
func (c *Config) nomadServerTLS() (*tls.Config, error) {
	if c.NomadServer == nil {
		return nil, nil
	}
	roots, caErr := tlsca.ReadPool("nomad_clients.ca_file", c.NomadClients.CAFile)
	pair, pairErr := tlsca.ReadPair("nomad_server.", c.NomadServer.CertFile, c.NomadServer.KeyFile)
	if err := errors.Join(caErr, pairErr); err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, Certificates: []tls.Certificate{*pair}, ServerName: "server." + nomadadmin.Region + ".nomad"}, nil
}

// administerNomad adds Nomad's probe and the alerts about its setup to the server, and the state of the
// cluster's own Nomad to its backups. It returns the loops to run.
func (c *Config) administerNomad(sc *server.Config, client *nomad.Client, t *tenants.Tenants, log *slog.Logger) []func(context.Context) {
	watcher := &nomadadmin.Watcher{Server: c.Name, API: client.API()}
	host, _, _ := net.SplitHostPort(c.Listen) // validated
	if !isLoopback(host) {
		watcher.Unmanaged = func(ctx context.Context) bool { return errors.Is(t.Managed(ctx), tenants.ErrNotManaged) }
	}
	others := sc.TenantAlerts
	sc.TenantAlerts = func() []*joulev1.Alert { return slices.Concat(watcher.Alerts(), others()) }
	prober := nomadadmin.NewProber(client)
	sc.NomadProbe = prober.Err
	if c.NomadServer == nil {
		return []func(context.Context){prober.Run, watcher.Run}
	}

	own := &nomadadmin.Servers{
		API: client.API(), Token: c.token, TLS: c.nomadServerTLS, Log: log,
		SetToken:   func(token string) error { return atomicfile.Write(c.NomadTokenFile, []byte(token+"\n"), 0o600) },
		SecretsKey: func() (string, error) { return readSecret("secrets_key_file", c.SecretsKeyFile) },
	}
	sc.NomadState = own
	// Until the bootstrap, the token would be reported as one without rights.
	return []func(context.Context){prober.Run, func(ctx context.Context) {
		own.Bootstrap(ctx)
		watcher.Run(ctx)
	}}
}
