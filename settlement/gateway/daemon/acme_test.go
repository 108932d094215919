package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"

	"github.com/joulecloud/joule/settlement/gateway"
)

// resolver answers that every name is this machine.
func resolver(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &dns.Server{Listener: ln, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg)
		m.SetReply(q)
		if q.Question[0].Qtype == dns.TypeA {
			m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 1}, A: net.IPv4(127, 0, 0, 1)}}
		}
		_ = w.WriteMsg(m)
	})}
	go func() { _ = s.ActivateAndServe() }()
	t.Cleanup(func() { _ = s.Shutdown() })
	return ln.Addr().String()
}

// testAuthority runs Let's Encrypt's server for tests, which checks names on a port of ours.
func testAuthority(t *testing.T, httpsPort int) (directory, caFile string, roots *x509.CertPool) {
	t.Helper()
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	t.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	quiet := log.New(io.Discard, "", 0)
	store := db.NewMemoryStore()
	issuer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {Description: "default"}})
	front := wfe.New(quiet, store, va.New(quiet, 0, httpsPort, false, resolver(t), store), issuer, []string{"pebble.letsencrypt.org"}, false, false, 0, 0)
	s := httptest.NewTLSServer(front.Handler())
	t.Cleanup(s.Close)
	caFile = filepath.Join(t.TempDir(), "acme-ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	roots = x509.NewCertPool()
	roots.AddCert(issuer.GetRootCert(0).Cert)
	return s.URL + wfe.DirectoryPath, caFile, roots
}

// W8: a certificate is made when a service's name is first asked for, and for no other name.
func TestACME(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	directory, caFile, roots := testAuthority(t, ln.Addr().(*net.TCPAddr).Port)
	serves := func(name string) bool { return name == "chat.example.com" }
	cfg := &ACMEConfig{Directory: directory, Storage: t.TempDir(), CAFile: caFile}
	a, err := newACMEIssuer(cfg, serves, slog.New(slog.NewTextHandler(t.Output(), nil)))
	if err != nil {
		t.Fatal(err)
	}
	s := gateway.NewServer(gateway.DefaultLimits(), http.NotFoundHandler(), slog.New(slog.DiscardHandler))
	s.TLSConfig = usersTLS(&certificates{acme: a, awaitServices: func(context.Context) bool { return true }}, nil)
	go func() { _ = s.ServeTLS(ln, "", "") }()
	t.Cleanup(func() { _ = s.Close() })
	for range 2 {
		c, err := tls.Dial("tcp", ln.Addr().String(), &tls.Config{RootCAs: roots, ServerName: "chat.example.com"})
		if err != nil {
			t.Fatal(err)
		}
		if names := c.ConnectionState().PeerCertificates[0].DNSNames; strings.Join(names, " ") != "chat.example.com" {
			t.Errorf("got a certificate for %v", names)
		}
		_ = c.Close()
	}
	if c, err := tls.Dial("tcp", ln.Addr().String(), &tls.Config{RootCAs: roots, ServerName: "other.example.com"}); err == nil {
		_ = c.Close()
		t.Error("got a certificate for a name that serves nothing")
	}
	all, none := func(string) bool { return true }, func(string) bool { return false }
	if p := cfg.policy(none, all); !p("chat.example.com") || p("other.example.com") || cfg.policy(none, none)("chat.example.com") {
		t.Error("want a stored certificate to be kept for as long as its name is served, and no new one")
	}
}
