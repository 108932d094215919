package nomad

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/reload"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Config says how Nomad's API is reached. What is left empty comes from Nomad's own
// environment variables, such as NOMAD_TOKEN and NOMAD_CACERT.
type Config struct {
	Address    string        // such as https://host:4646
	Token      func() string // returns the current ACL token
	TLS        tlsca.Files   // Nomad's authority and our certificate; read again when they change
	ServerName string        // in Nomad's certificate, if that lacks the address's host
}

// NewClient is Connect with a fixed token and no TLS files.
func NewClient(address, token string) (*Client, error) {
	return Connect(Config{Address: address, Token: func() string { return token }})
}

// Connect returns a client. It reads the TLS files and dials nothing yet.
func Connect(c Config) (*Client, error) {
	cfg := api.DefaultConfig()
	env := *cfg.TLSConfig
	reloading := func(dialer *net.Dialer) (*reload.Transport, error) {
		return reload.NewTransport(func() (*http.Transport, error) { return c.newTransport(env, dialer) },
			c.TLS.CA, c.TLS.Cert, c.TLS.Key, env.CACert, env.ClientCert, env.ClientKey)
	}
	next, err := reloading(keepalive.Dialer())
	if err != nil {
		return nil, err
	}
	upgrades, err := reloading(patientDialer())
	if err != nil {
		return nil, err
	}
	cfg.Address, cfg.HttpClient = c.Address, &http.Client{Transport: transport{next, upgrades, c.Token}}
	client, err := api.NewClient(cfg)
	if err != nil {
		return nil, fmt.Errorf("nomad address %q: %w", c.Address, err)
	}
	return &Client{api: client, bare: transport{next, upgrades, nil}, tokens: &tokenSources{own: c.Token}, timeout: 5 * time.Second}, nil
}

// patientDialer is for an exec, whose command may leave its input unread for any time. The usual limit on
// unacknowledged data would also end a connection whose window is full.
func patientDialer() *net.Dialer {
	dialer := keepalive.Dialer()
	dialer.Control = nil
	return dialer
}

// newTransport reads the TLS files: first the environment's, then those of c.
func (c *Config) newTransport(env api.TLSConfig, dialer *net.Dialer) (*http.Transport, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	tr := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext,
		TLSClientConfig: conf, TLSHandshakeTimeout: 10 * time.Second, MaxIdleConnsPerHost: 16, IdleConnTimeout: 90 * time.Second}
	err := api.ConfigureTLS(&http.Client{Transport: tr}, &env)
	if err != nil {
		return nil, fmt.Errorf("NOMAD_CACERT, NOMAD_CAPATH, NOMAD_CLIENT_CERT or NOMAD_CLIENT_KEY: %w", err)
	}
	if c.ServerName != "" {
		conf.ServerName = c.ServerName
	}
	if c.TLS.CA != "" {
		conf.InsecureSkipVerify = false
		if conf.RootCAs, err = tlsca.ReadPool("nomad_ca_file", c.TLS.CA); err != nil {
			return nil, err
		}
	}
	if c.TLS.Cert != "" {
		cert, err := tlsca.ReadPair("nomad_", c.TLS.Cert, c.TLS.Key)
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{*cert}
	}
	return tr, nil
}

// transport adds the current token to each request, and advice to TLS errors.
type transport struct {
	*reload.Transport
	upgrades *reload.Transport // for WebSockets
	token    func() string     // may be nil
}

// RoundTrip implements http.RoundTripper.
func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	token, given := r.Context().Value(tokenKey{}).(string)
	if !given && t.token != nil {
		token = t.token()
	}
	if token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("X-Nomad-Token", token)
	}
	next := t.Transport
	if r.Header.Get("Upgrade") != "" {
		next = t.upgrades
	}
	resp, err := next.RoundTrip(r)
	return resp, withAdvice(err)
}

// withAdvice names the key of server.hcl that mends a failed handshake.
func withAdvice(err error) error {
	var alert *net.OpError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w: set nomad_ca_file to the certificate of Nomad's authority", err)
	case errors.As(err, new(x509.HostnameError)):
		return fmt.Errorf("%w: set nomad_tls_server_name to a name in Nomad's certificate, such as server.global.nomad", err)
	case errors.As(err, &alert) && alert.Op == "remote error":
		return fmt.Errorf("%w: if Nomad has verify_https_client, set nomad_cert_file and nomad_key_file to a certificate of its authority", err)
	}
	return err
}
