package frames

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"sync"
)

// resumption lets hosts resume their TLS sessions after this server has restarted, which saves
// both sides the certificate. The tickets' key is derived from the certificate's, so it needs no
// file and changes with that key. Only TLS 1.3 gets such tickets, since it still exchanges new keys.
type resumption struct {
	base *tls.Config

	mu     sync.Mutex
	cert   *tls.Certificate
	config *tls.Config // for cert
}

// configFor is a tls.Config's GetConfigForClient.
func (r *resumption) configFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if r.base.GetCertificate == nil || !slices.Contains(hello.SupportedProtos, Protocol) {
		return nil, nil
	}
	cert, err := r.base.GetCertificate(hello)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if cert == r.cert {
		return r.config, nil
	}
	secret, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "joule session tickets", 32)
	if err != nil {
		return nil, err
	}
	config := r.base.Clone()
	config.MinVersion = tls.VersionTLS13
	config.SetSessionTicketKeys([][32]byte{[32]byte(key)})
	r.cert, r.config = cert, config
	return config, nil
}
