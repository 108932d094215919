package daemon

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/client"
	server "github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/settlement/tunnel"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func load(t *testing.T, text string) (Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "gateway.hcl")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return Load(path)
}

// The file that documents the configuration is one, and says what the defaults are.
func TestDocumentedConfig(t *testing.T) {
	cfg, err := Load("gateway.hcl")
	if err != nil {
		t.Fatal(err)
	}
	got, err := cfg.Limits.limits()
	if diff := cmp.Diff(gateway.DefaultLimits(), got); err != nil || diff != "" {
		t.Errorf("%v: limits that are not the defaults (-default +gateway.hcl):\n%s", err, diff)
	}
}

// Every fault is reported at once, with its field and value.
func TestFaults(t *testing.T) {
	for _, tc := range []struct {
		text string
		want []string
	}{
		{`domain = "*.x"
advertise = "g1"
https = "443"
servers = ["s1:7433"]
log_level = "loud"
trusted_proxies = ["::1", "cdn.example", "10.0.0.0/33"]
limits {
  wait = "soon"
  keep_bytes = -1
}`, []string{`domain`, `"*.x"`, `advertise`, `"g1"`, `https: want`, `"443"`, `servers[0]`, `"s1:7433"`, `log_level`, `"loud"`, `limits: wait`, `"soon"`, `keep_bytes`, `-1`, `needs a certificate`,
			`trusted_proxies[1]`, `"cdn.example"`, `trusted_proxies[2]`, `"10.0.0.0/33"`}},
		{`domain = "x.y"
advertise = "g1:1"
servers = []`, []string{"where users come", "servers: want"}},
		{`domain = "x.y"
advertise = "g1:1"
http = ":80"
servers = ["http://s1:1"]`, []string{"hosts: required"}},
	} {
		_, err := load(t, tc.text)
		if err == nil {
			t.Errorf("%s\nis taken", tc.text)
			continue
		}
		for _, want := range tc.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %s in it", err, want)
			}
		}
	}
}

// settlement runs a server with tokens and returns its URL, with a gateway's token in a file.
func settlement(t *testing.T) (url, tokenFile string) {
	t.Helper()
	dir := t.TempDir()
	cfg := server.Default()
	cfg.Name, cfg.DataDir, cfg.Listen, cfg.RaftAddr, cfg.TokensFile = "s1", filepath.Join(dir, "data"), testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve()), filepath.Join(dir, "tokens.hcl")
	cfg.Nomad = "http://" + testkit.Must(loopback.Reserve())
	secret, tok, err := access.New("g1", access.Gateway, "")
	tokenFile = filepath.Join(dir, "token")
	if err = errors.Join(err, access.Append(cfg.TokensFile, tok), os.WriteFile(tokenFile, []byte(secret+"\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ready, done := make(chan string, 1), make(chan error, 1)
	go func() {
		done <- server.Run(ctx, cfg, "test", slog.New(slog.DiscardHandler), func(addr string) { ready <- addr })
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	select {
	case addr := <-ready:
		return "http://" + addr, tokenFile
	case <-time.After(20 * time.Second):
		t.Fatal("the server isn't ready")
	}
	return "", ""
}

// A gateway follows a real server; users and hosts share its port; it says what it doesn't
// know, and stops when it is told to.
func TestRun(t *testing.T) {
	url, token := settlement(t)
	dir := t.TempDir()
	if _, err := tlsca.CreateCA(dir, "test", time.Hour); err != nil {
		t.Fatal(err)
	}
	cert, err := tlsca.CreateCert(dir, filepath.Join(dir, tlsca.CAFile), filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: "g1", DNS: []string{"*.run.example"}, Validity: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := load(t, fmt.Sprintf(`
domain = "run.example"
advertise = "127.0.0.1:1"
https = "127.0.0.1:0"
http = "127.0.0.1:0"
metrics = "127.0.0.1:0"
servers = [%q]
token_file = %q
trusted_proxies = ["127.0.0.1"]
certificate {
  cert_file = %q
  key_file = %q
}`, url, token, cert.CertFile, cert.KeyFile))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ready, done := make(chan Addresses, 1), make(chan error, 1)
	go func() {
		done <- Run(ctx, cfg, "test", slog.New(slog.NewTextHandler(t.Output(), nil)), func(a Addresses) { ready <- a })
	}()
	var at Addresses
	select {
	case at = <-ready:
	case err := <-done:
		t.Fatal(err)
	}
	ca, err := os.ReadFile(filepath.Join(dir, tlsca.CAFile))
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatalf("read the authority: %v", err)
	}
	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "a--b--c.run.example"}, ForceAttemptHTTP2: true}
	defer tr.CloseIdleConnections()
	c := &http.Client{Transport: tr, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	header := http.Header{}
	get := func(url, host string) (int, string, http.Header) {
		t.Helper()
		r, _ := http.NewRequest("GET", url, nil)
		r.Host, r.Header = host, header
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		b, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, resp.Proto + " " + string(b), resp.Header
	}
	testkit.Until(t, 10*time.Second, "the gateway's connection to a server", func() bool {
		status, _, _ := get("http://"+at.Metrics+"/healthz", "")
		return status == 200
	})
	if status, body, _ := get("https://"+at.HTTPS, "a--b--c.run.example"); status != 404 || !strings.Contains(body, `HTTP/2.0 no service is called "a--b--c.run.example"`) {
		t.Errorf("got %d %s", status, body)
	}
	if status, _, h := get("http://"+at.HTTP+"/x?y", "a.run.example"); status != 308 || h.Get("Location") != "https://a.run.example"+at.HTTPS[strings.LastIndexByte(at.HTTPS, ':'):]+"/x?y" {
		t.Errorf("got %d %v", status, h)
	}
	header.Set("X-Forwarded-Proto", "https")
	if status, _, h := get("http://"+at.HTTP, "a.run.example"); h.Get("Joule-Error") != "unknown-service" {
		t.Errorf("behind a proxy that ends TLS: got %d %v, want no redirect", status, h)
	}
	if _, body, _ := get("http://"+at.Metrics+"/metrics", ""); !strings.Contains(body, "joule_gateway_servers 1") || !strings.Contains(body, "joule_gateway_hosts 0") || !strings.Contains(body, "joule_gateway_panics_total 0") ||
		!strings.Contains(body, `certificate_expiry_timestamp_seconds{file="certificate[0]"}`) {
		t.Errorf("got metrics %s", body)
	}
	api, err := client.Dial(url, "", client.WithToken(readToken(t, token)))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := api.ListServices(t.Context(), &joulev1.ListServicesRequest{}); err == nil || !strings.Contains(err.Error(), "not for gateways") {
		t.Errorf("a gateway's token may do more than follow: %v", err)
	}
	// The port is the hosts', too.
	_, key, _ := ed25519.GenerateKey(nil)
	if _, err := tunnel.Dial(t.Context(), at.HTTPS, key.Public().(ed25519.PublicKey), key); err == nil || !strings.Contains(err.Error(), "its key is not the gateway's") {
		t.Errorf("a host: got %v", err)
	}
	cancel()
	select {
	case err := <-done:
		if err != nil {
			t.Errorf("got %v", err)
		}
	case <-time.After(5 * time.Second):
		t.Error("it doesn't stop")
	}
}

func readToken(t *testing.T, path string) string {
	t.Helper()
	s, err := access.ReadToken(path)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
