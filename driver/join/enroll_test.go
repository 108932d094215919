package join

import (
	"context"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/driver/hostcall"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// knowsH1 is a server at which only the host h1 is enrolled.
type knowsH1 struct {
	joulev1connect.UnimplementedJoinServiceHandler
}

func (knowsH1) GetHostState(_ context.Context, r *joulev1.HostRequest) (*joulev1.JoinedHost, error) {
	if r.Auth.Host != "h1" {
		return nil, connect.NewError(connect.CodeUnauthenticated, errors.New("not enrolled"))
	}
	return &joulev1.JoinedHost{}, nil
}

func TestAHostFollowsOnlyItsOwnClusterToANewAddress(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewJoinServiceHandler(knowsH1{}))
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	ownCA := filepath.Join(t.TempDir(), "ca.pem")
	testkit.NoError(t, os.WriteFile(ownCA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	otherCA := testkit.Must(tlsca.CreateCA(t.TempDir(), "other", time.Hour)).CertFile
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for _, tt := range []struct {
		host, caFile string
		want         bool
	}{{"h1", ownCA, true}, {"h2", ownCA, false}, {"h1", otherCA, false}, {"h1", "", false}} {
		err := isKnownAt(t.Context(), &hostcall.Caller{Host: tt.host, Key: key, CAFile: tt.caFile}, []string{server.URL})
		if (err == nil) != tt.want {
			t.Errorf("%s with the CA %q: got %v", tt.host, tt.caFile, err)
		}
	}
}
