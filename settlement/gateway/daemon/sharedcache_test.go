package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"

	"golang.org/x/crypto/acme/autocert"
	"golang.org/x/time/rate"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/gateway"
)

// entries stands in for a server, whose own store needs Nomad: see TestWorld in cli/e2e.
type entries struct {
	joulev1connect.GatewayServiceClient
	all  sync.Map
	down bool
}

func (e *entries) GetAcmeEntry(_ context.Context, r *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error) {
	if e.down {
		return nil, errors.New("unreachable")
	}
	value, _ := e.all.Load(r.Name)
	data, _ := value.([]byte)
	return &joulev1.AcmeEntry{Data: data}, nil
}

func (e *entries) PutAcmeEntry(_ context.Context, r *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error) {
	if e.down {
		return nil, errors.New("unreachable")
	}
	e.all.Store(r.Name, r.Data)
	return r, nil
}

// W8: the authority checks a name at another gateway than the one that has ordered its certificate. Both then serve it.
func TestGatewaysShareCertificates(t *testing.T) {
	var listeners [2]net.Listener
	for i := range listeners {
		var err error
		if listeners[i], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
	}
	directory, caFile, roots := testAuthority(t, listeners[1].Addr().(*net.TCPAddr).Port)
	log, server := slog.New(slog.NewTextHandler(t.Output(), nil)), &entries{}
	var caches []*sharedCache
	for _, ln := range listeners {
		cfg := &ACMEConfig{Directory: directory, Storage: t.TempDir(), CAFile: caFile}
		a, err := newACMEIssuer(cfg, func(string) bool { return true }, log)
		if err != nil {
			t.Fatal(err)
		}
		cache := &sharedCache{dir: autocert.DirCache(cfg.Storage), challenges: rate.NewLimiter(challengeReads, challengeReads), log: log,
			servers: []joulev1connect.GatewayServiceClient{&entries{down: true}, server}}
		a.manager.Cache, caches = cache, append(caches, cache)
		s := gateway.NewServer(gateway.DefaultLimits(), http.NotFoundHandler(), slog.New(slog.DiscardHandler))
		s.TLSConfig = usersTLS(&certificates{acme: a, awaitServices: func(context.Context) bool { return true }}, nil)
		go func() { _ = s.ServeTLS(ln, "", "") }()
		t.Cleanup(func() { _ = s.Close() })
	}
	var serials []string
	for _, ln := range listeners {
		c, err := tls.Dial("tcp", ln.Addr().String(), &tls.Config{RootCAs: roots, ServerName: "chat.example.com"})
		if err != nil {
			t.Fatal(err)
		}
		serials = append(serials, c.ConnectionState().PeerCertificates[0].SerialNumber.String())
		_ = c.Close()
	}
	if serials[0] != serials[1] {
		t.Errorf("the gateways have the certificates %v", serials)
	}
	alone := &sharedCache{dir: caches[1].dir, servers: []joulev1connect.GatewayServiceClient{&entries{down: true}}}
	if _, err := alone.Get(t.Context(), "chat.example.com"); err != nil {
		t.Errorf("without servers, the second gateway has no certificate: %v", err)
	}
}
