// Package provision is a running server's part in setting up servers and gateways: it passes its configuration
// on to those that were invited, and installs its renewed certificate. It also packs the settings for backups.
package provision

import (
	"encoding/pem"
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Provisioner is safe for concurrent use.
type Provisioner struct {
	configPath, url string
	tls             tlsca.Files

	servers  invitations[joulev1.ServerFiles]
	gateways invitations[joulev1.GatewayFiles]
}

// New returns the provisioner of the server with this configuration file, API address and Raft certificate.
func New(configPath, url string, tls tlsca.Files) *Provisioner {
	return &Provisioner{configPath: configPath, url: url, tls: tls}
}

// Invite packs a new server's files. They include Nomad's token, so an operator's token isn't
// enough: the certificate and its key show that the caller could be a server anyway.
func (p *Provisioner) Invite(r *joulev1.InviteServerRequest) (*joulev1.InviteServerResponse, error) {
	if _, err := tlsca.CheckServer(p.tls.CA, r.CertPem, r.KeyPem); err != nil {
		return nil, fmt.Errorf("cert_pem: %w", err)
	}
	config, err := ReadConfig(p.configPath)
	if err != nil {
		return nil, err
	}
	files, err := config.Pack()
	if err != nil {
		return nil, err
	}
	files.CertPem, files.KeyPem = r.CertPem, r.KeyPem
	return p.servers.add(files, p.url)
}

// Take ends an invitation and returns its files; nil if there is none with this secret.
func (p *Provisioner) Take(secret string) *joulev1.ServerFiles {
	return p.servers.take(secret)
}

// Certificate returns this server's certificate, without a key that may be in the same file.
func (p *Provisioner) Certificate() ([]byte, error) {
	pair, err := tlsca.ReadPair("raft_", p.tls.Cert, p.tls.Key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Leaf.Raw}), nil
}

// InstallCertificate replaces this server's certificate. It refuses one that ends earlier, or
// anybody with an operator's token could put an old one back.
func (p *Provisioner) InstallCertificate(certPEM []byte) error {
	old, err := tlsca.ReadPair("raft_", p.tls.Cert, p.tls.Key)
	if err != nil {
		return err
	}
	key, err := textfile.Read(p.tls.Key)
	if err != nil {
		return err
	}
	cert, err := tlsca.CheckServer(p.tls.CA, certPEM, key)
	if err != nil {
		return fmt.Errorf("cert_pem: %w", err)
	}
	if cert.NotAfter.Before(old.Leaf.NotAfter) {
		return fmt.Errorf("cert_pem: ends on %s, before the present one (%s)", cert.NotAfter.Format(time.DateOnly), old.Leaf.NotAfter.Format(time.DateOnly))
	}
	return tlsca.Replace(p.tls.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
}
