package daemon

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// --check names each file that isn't there, as a start would.
func TestCheckFiles(t *testing.T) {
	cfg, err := load(t, `
data_dir         = "/tmp/none"
nomad_token_file = "/nonexistent/nomad.token"
tokens_file      = "/nonexistent/tokens.hcl"
cert_file        = "/nonexistent/s1.pem"
key_file         = "/nonexistent/s1-key.pem"
raft_ca_file     = "/nonexistent/ca.pem"
raft_cert_file   = "/nonexistent/raft.pem"
raft_key_file    = "/nonexistent/raft-key.pem"`)
	if err != nil {
		t.Fatal(err)
	}
	err = cfg.CheckFiles()
	for _, want := range []string{"nomad_token_file", "tokens_file", "/nonexistent/s1.pem", "raft_", "/nonexistent/ca.pem"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s in it", err, want)
		}
	}
	if cfg, err = load(t, `data_dir = "/tmp/none"`); err != nil || cfg.CheckFiles() != nil {
		t.Errorf("without files: got %v, %v", err, cfg.CheckFiles())
	}
}

// newFiles makes an authority and a certificate of it.
func newFiles(t *testing.T) tlsca.Files {
	t.Helper()
	dir := t.TempDir()
	if _, err := tlsca.CreateCA(dir, "test", tlsca.CAValidity); err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(dir, tlsca.CAFile)
	c, err := tlsca.CreateCert(dir, ca, filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: "n", DNS: []string{"server.global.nomad"}, Validity: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return tlsca.Files{CA: ca, Cert: c.CertFile, Key: c.KeyFile}
}

// A Nomad with its own authority and verify_https_client is reached, and each of the
// files for it can be replaced under a running client.
func TestNomadFilesAreRotated(t *testing.T) {
	var seen atomic.Value
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen.Store(r.Header.Get("X-Nomad-Token"))
		w.Header().Set("X-Nomad-Index", "1")
		w.Header().Set("X-Nomad-LastContact", "0")
		_, _ = io.WriteString(w, "[]")
	}))
	ours, theirs := newFiles(t), newFiles(t)
	conf, err := tlsca.PeerConfig("", theirs)
	testkit.NoError(t, err)
	srv.TLS, err = conf.GetConfigForClient(nil)
	testkit.NoError(t, err)
	srv.TLS.MinVersion, srv.TLS.MaxVersion = tls.VersionTLS12, tls.VersionTLS12 // refuses a client within the handshake
	srv.StartTLS()
	defer srv.Close()

	cfg := Config{Nomad: srv.URL, NomadTokenFile: filepath.Join(t.TempDir(), "token"), NomadTLSServerName: "server.global.nomad",
		NomadCAFile: ours.CA, NomadCertFile: ours.Cert, NomadKeyFile: ours.Key}
	testkit.NoError(t, os.WriteFile(cfg.NomadTokenFile, []byte("first\n"), 0o600))
	c, err := cfg.nomadClient()
	testkit.NoError(t, err)
	refused := func(advice string) {
		t.Helper()
		if _, err := c.SetAsides(t.Context()); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want the advice %s", err, advice)
		}
	}
	refused("nomad_ca_file")
	testkit.NoError(t, os.Rename(theirs.CA, ours.CA))
	refused("nomad_cert_file")
	testkit.NoError(t, errors.Join(os.Rename(theirs.Cert, ours.Cert), os.Rename(theirs.Key, ours.Key)))
	for _, step := range [][2]string{{"first\n", "first"}, {"", "first"}, {"second\n", "second"}} {
		testkit.NoError(t, os.WriteFile(cfg.NomadTokenFile, []byte(step[0]), 0o600))
		if _, err := c.SetAsides(t.Context()); err != nil || seen.Load() != step[1] {
			t.Errorf("file %q: got the token %q, %v", step[0], seen.Load(), err)
		}
	}
	cfg.NomadTLSServerName = "another.example"
	c, err = cfg.nomadClient()
	testkit.NoError(t, err)
	refused("nomad_tls_server_name")
}

func TestUnusableFileIsLogged(t *testing.T) {
	cfg := Default()
	cfg.NomadTokenFile = "/nonexistent/nomad.token"
	r, w := io.Pipe()
	defer startFileCheck(t.Context(), cfg, time.Millisecond, slog.New(slog.NewTextHandler(w, nil)))()
	line := make([]byte, 1024)
	if n, _ := r.Read(line); !strings.Contains(string(line[:n]), cfg.NomadTokenFile) {
		t.Errorf("got %s", line[:n])
	}
}

// The client that gateways and the CLI use follows its ca_file and its token.
func TestClientFilesAreRotated(t *testing.T) {
	var seen atomic.Value
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen.Store(r.Header.Get("Authorization")) }))
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	ca, token := newFiles(t).CA, "old"
	api, err := client.Dial(srv.URL, ca, client.WithTokenFrom(func() string { return token }))
	if err != nil {
		t.Fatal(err)
	}
	if _, _ = api.GetStatus(t.Context(), &joulev1.GetStatusRequest{}); seen.Load() != nil {
		t.Fatal("a server of another authority got the token")
	}
	token = "new"
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err = api.GetStatus(t.Context(), &joulev1.GetStatusRequest{}); seen.Load() != "Bearer new" {
		t.Errorf("got %v, %v", seen.Load(), err)
	}
}
