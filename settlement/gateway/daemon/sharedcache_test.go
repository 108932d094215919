package daemon

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/gateway"
)

// entries stands in for a server, whose own store needs Nomad: see TestWorld in cli/e2e.
type entries struct {
	joulev1connect.GatewayServiceClient
	all  sync.Map
	down bool
	gets atomic.Int64
}

func clientsOf(apis ...joulev1connect.GatewayServiceClient) *serverClients {
	return &serverClients{apis: apis}
}

func (e *entries) GetAcmeEntry(_ context.Context, r *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error) {
	e.gets.Add(1)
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
		cache := newSharedCache(cfg, clientsOf(&entries{down: true}, server), log)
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
	alone := &sharedCache{dir: caches[1].dir, servers: clientsOf(&entries{down: true})}
	if _, err := alone.Get(t.Context(), "chat.example.com"); err != nil {
		t.Errorf("without servers, the second gateway has no certificate: %v", err)
	}
}

func TestTheServersAreAskedOnlyForNewerCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		public, key, _ := ed25519.GenerateKey(nil)
		certificate := func(left time.Duration) []byte {
			template := &x509.Certificate{NotBefore: time.Now().Add(left - 90*day), NotAfter: time.Now().Add(left)}
			der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
			if err != nil {
				t.Fatal(err)
			}
			return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
		}
		fresh, due, older := certificate(80*day), certificate(20*day), certificate(10*day)
		server, log := &entries{}, slog.New(slog.DiscardHandler)
		cacheFor := func(directory string) *sharedCache {
			return newSharedCache(&ACMEConfig{Directory: directory, Storage: t.TempDir()}, clientsOf(server), log)
		}
		c := cacheFor("")
		check := func(what string, own, shared, want []byte, wantGets int64) {
			t.Helper()
			err := errors.Join(c.dir.Put(t.Context(), "a.example", own), cacheFor("").Put(t.Context(), "a.example", shared),
				cacheFor("https://staging.example/dir").Put(t.Context(), "a.example", certificate(89*day)))
			if err != nil {
				t.Fatal(err)
			}
			server.gets.Store(0)
			got, err := c.Get(t.Context(), "a.example")
			if err != nil || !bytes.Equal(got, want) || server.gets.Load() != wantGets {
				t.Errorf("%s: right certificate %t, %d lookups, %v", what, bytes.Equal(got, want), server.gets.Load(), err)
			}
		}
		check("fresh", fresh, due, fresh, 0)
		check("renewed elsewhere", due, fresh, fresh, 1)
		check("older elsewhere", due, older, due, 1)
		server.down = true
		check("servers down", due, fresh, due, 1)
		server.down = false
		check("just after a failure", due, fresh, due, 0)
		time.Sleep(cachePause)
		check("after the pause", due, fresh, fresh, 1)
	})
}
