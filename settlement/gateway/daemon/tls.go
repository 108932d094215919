package daemon

import (
	"context"
	"crypto/tls"
	"slices"

	"golang.org/x/crypto/acme"

	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// certificates selects the certificate for a TLS handshake.
type certificates struct {
	pairs []*tlsca.Pair
	acme  *acmeIssuer // nil: none are made

	awaitServices func(context.Context) bool // ACME makes and uses certificates only for their names
}

// GetCertificate prefers a certificate from a file, then one from ACME. If none matches it
// returns the first file's, so that the client reports a name mismatch.
func (c *certificates) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if c.acme != nil && slices.Contains(hello.SupportedProtos, acme.ALPNProto) {
		return c.acme.certificate(hello)
	}
	var first *tls.Certificate
	for _, p := range c.pairs {
		cert, err := p.GetCertificate(hello)
		if err != nil {
			return nil, err
		}
		if hello.SupportsCertificate(cert) == nil {
			return cert, nil
		}
		if first == nil {
			first = cert
		}
	}
	if c.acme != nil {
		c.awaitServices(hello.Context())
		cert, err := c.acme.certificate(hello)
		if err == nil || first == nil {
			return cert, err
		}
	}
	return first, nil
}

// usersTLS returns the TLS configuration of the users' port. Hosts that share the port are
// told apart by ALPN.
func usersTLS(c *certificates, hosts *tls.Config) *tls.Config {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.GetCertificate, NextProtos: []string{"h2", "http/1.1"},
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if hosts != nil && slices.Contains(hello.SupportedProtos, tunnel.Protocol) {
				return hosts, nil
			}
			return nil, nil
		}}
	if c.acme != nil {
		cfg.NextProtos = append(cfg.NextProtos, acme.ALPNProto)
	}
	return cfg
}
