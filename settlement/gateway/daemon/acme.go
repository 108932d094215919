package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path/filepath"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"

	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/reload"
	"github.com/joulecloud/joule/settlement/textfile"
)

// ACMEConfig is the acme block. The gateway orders a name's certificate at the first
// request for it.
type ACMEConfig struct {
	Directory string `hcl:"directory,optional"` // of the authority; Let's Encrypt's unless it is set
	Email     string `hcl:"email,optional"`     // the account's contact address
	Storage   string `hcl:"storage"`            // directory for keys and certificates
	CAFile    string `hcl:"ca_file,optional"`   // of the directory's own certificate; the system's unless it is set
}

func (c *ACMEConfig) validate() error {
	if c == nil {
		return nil
	}
	var errs []error
	if u, err := url.Parse(c.Directory); c.Directory != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		errs = append(errs, fmt.Errorf("acme: directory: want https://host/path, got %q", c.Directory))
	}
	if !filepath.IsAbs(c.Storage) {
		errs = append(errs, fmt.Errorf("acme: storage: want an absolute path, got %q", c.Storage))
	}
	return errors.Join(errs...)
}

// roots returns the CAs that the ACME server's own certificate is checked against; nil
// means the system's.
func (c *ACMEConfig) roots() (*x509.CertPool, error) {
	if c == nil || c.CAFile == "" {
		return nil, nil
	}
	pem, err := textfile.Read(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("acme: ca_file: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("acme: ca_file: no certificate in %q", c.CAFile)
	}
	return pool, nil
}

// policy says which names get a certificate: those that are wanted, and other names of
// services that have one in storage already, since their users rely on it.
func (c *ACMEConfig) policy(wanted, served func(string) bool) func(string) bool {
	stored := func(key string) bool {
		_, err := autocert.DirCache(c.Storage).Get(context.Background(), key)
		return err == nil
	}
	return func(name string) bool {
		return wanted(name) || served(name) && (stored(name) || stored(name+"+rsa"))
	}
}

// acmeIssuer gets certificates from an ACME authority.
type acmeIssuer struct {
	manager *autocert.Manager
	log     *slog.Logger
}

// authorityWait bounds one request to the authority.
const authorityWait = 30 * time.Second

// newACMEIssuer returns an issuer that orders certificates only for names that serves
// accepts, so that strangers can't exhaust the authority's rate limits.
func newACMEIssuer(c *ACMEConfig, serves func(string) bool, log *slog.Logger) (*acmeIssuer, error) {
	tr, err := reload.NewTransport(func() (*http.Transport, error) {
		roots, err := c.roots()
		tr := http.DefaultTransport.(*http.Transport).Clone()
		tr.DialContext = keepalive.Dialer().DialContext
		tr.TLSClientConfig = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
		return tr, err
	}, c.CAFile)
	if err != nil {
		return nil, err
	}
	directory := c.Directory
	if directory == "" {
		directory = autocert.DefaultACMEDirectory
	}
	return &acmeIssuer{log: log, manager: &autocert.Manager{Prompt: autocert.AcceptTOS, Cache: autocert.DirCache(c.Storage), Email: c.Email,
		HostPolicy: func(_ context.Context, name string) error {
			if !serves(name) {
				return fmt.Errorf("%w %q", errUnknownName, name)
			}
			return nil
		},
		Client: &acme.Client{DirectoryURL: directory, HTTPClient: &http.Client{Transport: &orderLocator{next: tr}, Timeout: authorityWait}, UserAgent: "joule-gateway"}}}, nil
}

var errUnknownName = errors.New("no certificate is made for")

// certificate returns the certificate for the client's server name, ordering it if there is
// none.
func (a *acmeIssuer) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	cert, err := a.manager.GetCertificate(hello)
	if err != nil && hello.ServerName != "" && !errors.Is(err, errUnknownName) {
		a.log.LogAttrs(hello.Context(), slog.LevelWarn, "no certificate", slog.String("name", hello.ServerName), slog.Any("error", err))
	}
	return cert, err
}

// withHTTPChallenge wraps the plain HTTP handler so that it answers http-01 challenges.
func (a *acmeIssuer) withHTTPChallenge(next http.Handler) http.Handler {
	if a == nil {
		return next
	}
	return a.manager.HTTPHandler(next)
}
