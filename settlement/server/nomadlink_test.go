package server_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostcall"
	hostsession "github.com/joulecloud/joule/driver/session"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/hostfront"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

func TestLeaseNeedsTheLedgersFactsToMeetTheConstraints(t *testing.T) {
	f := start(t)
	f.world()
	for _, tt := range []struct {
		left, operand, right string
		met                  bool
	}{
		{"${attr.driver.joule.supplier}", "=", "lab", true},
		{"${attr.driver.joule.supplier}", "=", "s2", false},
		{"s2", "=", "${attr.driver.joule.supplier}", false},
		{"${attr.driver.joule.supplier}", "set_contains_any", "s2,s3", false},
		{"${attr.driver.joule.host}", "!=", "h1", false},
		{"${attr.driver.joule.class}", "regexp", "^none$", false},
		{"${attr.driver.joule.price.base}", "<", "1000", true},
		{"${attr.driver.joule.price.base}", ">", "1000", false},
		{"${attr.driver.joule.isolation}", "=", "sandboxed", true}, // the ledger doesn't know
	} {
		f.allocs.tasks["a1"].Constraints = []api.Constraint{{LTarget: tt.left, Operand: tt.operand, RTarget: tt.right}}
		auth := signed(f.key, "h1", "OpenLease", wire.OpenLeaseBody("a1", "main", "i1"), time.Now())
		_, err := f.hosts().OpenLease(t.Context(), &joulev1.OpenLeaseRequest{Auth: auth, AllocId: "a1", Task: "main", Invocation: "i1"})
		if tt.met && err != nil || !tt.met && (err == nil || !strings.Contains(err.Error(), "doesn't meet the job's constraint")) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

type directNomad struct{ server.NewHosts }

func (directNomad) NomadClient(context.Context) (*joulev1.NomadClient, error) {
	return &joulev1.NomadClient{Servers: []string{"nomad.invalid:4647"}, KeyPem: []byte("key")}, nil
}

// startWithoutNomadRPC starts a server whose front can't reach Nomad.
func startWithoutNomadRPC(t *testing.T, noDirectHosts bool) *fixture {
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}}
	f.configure = func(cfg *server.Config) {
		cfg.NewHosts, cfg.NoDirectHosts = directNomad{}, noDirectHosts
		cfg.HostFront = hostfront.New(f.node, hostfront.Nomad{Settings: func(context.Context) (hostfront.Settings, error) {
			return hostfront.Settings{}, errors.New("no RPC in this test")
		}})
	}
	f.open()
	t.Cleanup(f.close)
	f.world()
	return f
}

func TestNomadsKeyIsWithheldWhenDirectHostsAreOff(t *testing.T) {
	for _, noDirectHosts := range []bool{false, true} {
		f := startWithoutNomadRPC(t, noDirectHosts)
		for _, canLink := range []bool{false, true} {
			host := &hostcall.Caller{Host: "h1", Key: f.key, Servers: []string{f.url}}
			request := host.Request("GetNomadClient")
			request.CanLink = canLink
			got, err := hostcall.Call(t.Context(), host, hostcall.API.GetNomadClient, request)
			if got.GetLink() || (err != nil) != noDirectHosts || (got.GetKeyPem() == nil) != noDirectHosts {
				t.Errorf("no direct hosts %t, can link %t: got %v, %v", noDirectHosts, canLink, got, err)
			}
		}
	}
}

func TestNomadLinkNeedsTheHostsKey(t *testing.T) {
	f := startWithoutNomadRPC(t, false)
	_, err := f.api.RetireHost(t.Context(), &joulev1.RetireHostRequest{Key: "retire", Host: "h2"})
	f.ok(err)
	hosts, err := f.api.ListHosts(t.Context(), &joulev1.ListHostsRequest{})
	f.ok(err)
	for _, tt := range []struct {
		host        int
		key         ed25519.PrivateKey
		hostd, want string
	}{
		{0, f.key, "127.0.0.1:647", "no RPC in this test"},
		{0, f.other, "127.0.0.1:647", "not made by the key"},
		{0, f.key, "192.0.2.1:647", "400"},
		{1, f.other, "127.0.0.1:647", "is retired"},
	} {
		cfg := hostsession.Default()
		cfg.Host, cfg.Class, cfg.Key, cfg.Servers = hosts.Hosts[tt.host].Name, hosts.Hosts[tt.host].Class, tt.key, []string{f.url}
		sessions, err := hostsession.New(cfg, nil, slog.New(slog.DiscardHandler))
		f.ok(err)
		if _, err := sessions.DialNomad(t.Context(), f.url, tt.hostd); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
	}
}
