package daemon

import (
	"testing"

	"github.com/joulecloud/joule/settlement/tlsca"
)

// All hosts share this certificate, so its end would stop all work at once.
func TestHostsCertificateIsWatched(t *testing.T) {
	dir := t.TempDir()
	made := must(tlsca.CreateCA(dir, "nomad", tlsca.CAValidity))
	cfg := Config{DataDir: dir, NomadClients: &NomadClientsConfig{CertFile: made.CertFile}}
	if got := cfg.watchVitals(nil, func() error { return nil })().Certificates; len(got) != 1 || got[0].Key != "nomad_clients.cert_file" {
		t.Errorf("got %v", got)
	}
}
