package image

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"time"
)

// PublicTransport returns a transport for customers' downloads, with the guard that image pulls have. It
// reaches only public addresses, and the listed hosts (host or host:port, as in a URL). A refusal wraps
// fs.ErrPermission.
func PublicTransport(listed []string) http.RoundTripper { return newPublicTransport(listed) }

// BucketTransport is PublicTransport for many requests at once to one server. It trusts roots, or with nil the
// system's CAs. The caller limits how long a request may take.
func BucketTransport(listed []string, roots *x509.CertPool) http.RoundTripper {
	t := newPublicTransport(listed)
	for _, inner := range []*http.Transport{t.open, t.public} {
		inner.TLSClientConfig = &tls.Config{RootCAs: roots}
		inner.ForceAttemptHTTP2 = false // one TCP connection doesn't fill a long line
		inner.MaxIdleConnsPerHost = inner.MaxIdleConns
		inner.ResponseHeaderTimeout = 0
		inner.MaxResponseHeaderBytes = 64 << 10
	}
	return t
}

func newPublicTransport(listed []string) *publicTransport {
	t := &publicTransport{listed: listed, open: newTransport(), public: newTransport()}
	t.public.Proxy = nil
	t.public.DialContext = (&net.Dialer{Timeout: 30 * time.Second, Control: onlyPublic}).DialContext
	return t
}

type publicTransport struct {
	listed       []string
	open, public *http.Transport
}

// RoundTrip implements http.RoundTripper.
func (t *publicTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if slices.Contains(t.listed, req.URL.Host) {
		return t.open.RoundTrip(req)
	}
	notPublic := fmt.Errorf("%s is not a public address: %w", req.URL.Host, fs.ErrPermission)
	proxy, err := http.ProxyFromEnvironment(req)
	if err != nil {
		return nil, err
	}
	if proxy != nil { // it resolves the name, so the dialer can't check the address
		if !public(req.URL.Host) || checkResolved(req.Context(), req.URL.Hostname()) != nil {
			return nil, notPublic
		}
		return t.open.RoundTrip(req)
	}
	resp, err := t.public.RoundTrip(req)
	if errors.As(err, new(*deniedError)) {
		return nil, notPublic
	}
	return resp, err
}
