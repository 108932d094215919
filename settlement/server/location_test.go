package server_test

import (
	"context"
	"crypto/sha256"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

// H5, H6: no lease opens outside its job's location, whatever Nomad was told.
func TestLeasesKeepToTheirLocation(t *testing.T) {
	f := start(t)
	f.world()
	f.record(&ledger.SetCountry{Host: "h1", Country: "DE"})
	f.record(&ledger.RecordRoundTrips{Host: "h1", RoundTrips: []ledger.RoundTrip{{Gateway: "g", Ms: 40}}})
	check := func(want string, at nomad.Location, shortlisted ...string) {
		t.Helper()
		_, refusal := f.askForLease(func(task *nomad.Task) { task.Location, task.Shortlisted = at, shortlisted })
		if !strings.Contains(refusal, want) || want == "" && refusal != "" {
			t.Errorf("%+v: got %q, want %q", at, refusal, want)
		}
	}
	check("", nomad.Location{Near: "g", WithinMs: 40, Countries: "DE,FR"})
	check("more than 30 ms from gateway g", nomad.Location{Near: "g", WithinMs: 30})
	check("", nomad.Location{Near: "g", WithinMs: 30}, "h1")
	check("not measured by gateway other", nomad.Location{Near: "other", WithinMs: 1000})
	check("not declared to be in FR", nomad.Location{Countries: "FR"}, "h1")
	f.record(&ledger.RecordRoundTrips{Host: "h1", Refutes: ledger.Refutation{Country: "DE", Why: "too near"}})
	check("refuted", nomad.Location{Countries: "DE"}, "h1")
}

// withdrawing lets h1's supplier withdraw its country just before a lease opens.
type withdrawing struct{ *node.Node }

func (n withdrawing) Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error) {
	if _, opens := env.Command.(*ledger.OpenLease); opens {
		if _, err := n.Node.Submit(ctx, ledger.Envelope{Key: "withdraw", Command: &ledger.SetCountry{Host: "h1"}}); err != nil {
			return ledger.Result{}, err
		}
	}
	return n.Node.Submit(ctx, env)
}

func TestH6_ACountryIsCheckedAgainAfterTheOpening(t *testing.T) {
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}, behind: func(n *node.Node) server.Node { return withdrawing{n} }}
	f.open()
	t.Cleanup(f.close)
	f.world()
	f.record(&ledger.SetCountry{Host: "h1", Country: "DE"})
	if _, refusal := f.askForLease(func(task *nomad.Task) { task.Location.Countries = "DE" }); !strings.Contains(refusal, "not declared to be in DE") {
		t.Errorf("got %q", refusal)
	}
}

func (f *fixture) grant(name string, role ledger.Role, subject string) (token string) {
	token = "joule-" + name
	f.record(&ledger.GrantAccess{Name: name, Role: role, Subject: subject, Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(token))}})
	return token
}

func TestOnlyOperatorsOverruleRefutations(t *testing.T) {
	f := start(t)
	f.world()
	f.record(&ledger.CreateSupplier{Name: "rival"})
	f.record(&ledger.RecordRoundTrips{Host: "h1", Refutes: ledger.Refutation{Country: "DE", Why: "too near"}})
	owner, rival, operator := f.grant("owner", ledger.RoleSupplier, "lab"), f.grant("rita", ledger.RoleSupplier, "rival"), f.grant("olga", ledger.RoleOperator, "")
	for _, tc := range []struct {
		token, country string
		overrule       bool
		want           string
	}{
		{owner, "XX", false, `country: want a country's code`},
		{rival, "FR", false, `host "h1" of supplier "rival"`},
		{owner, "DE", false, "can't be in DE: too near"},
		{owner, "DE", true, "only an operator"},
		{operator, "de", true, ""},
	} {
		at, err := f.bearing(tc.token).SetCountry(t.Context(), &joulev1.SetCountryRequest{Key: tc.token + tc.country, Host: "h1", Country: tc.country, Overrule: tc.overrule})
		if tc.want == "" && at.GetCountry() != "DE" || tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%+v: got %v, %v", tc, at, err)
		}
	}
}

func TestAnInvitedGatewayHasOneNameUntilItIsRemoved(t *testing.T) {
	f := start(t)
	f.world()
	name := joulev1.GatewayTokenName("tokyo", "ABC234")
	token := f.grant(name, ledger.RoleGateway, "")
	if err := <-f.follow(token, helloOf("frankfurt")).ended; !strings.Contains(err.Error(), `is for the gateway "tokyo"`) {
		t.Errorf("under another name: got %v", err)
	}
	g := f.follow(token, helloOf("tokyo"))
	g.await("a first message", func(*joulev1.FollowResponse) bool { return true })
	f.record(&ledger.RevokeAccess{Name: name})
	if err := <-g.ended; !strings.Contains(err.Error(), "revoked") {
		t.Errorf("after its removal: got %v", err)
	}
}

// anyInvitation has files for every secret, with that secret as the gateway's token.
type anyInvitation struct{ server.GatewayInviter }

func (anyInvitation) TakeGateway(secret string) *joulev1.GatewayFiles {
	return &joulev1.GatewayFiles{Token: secret}
}

func TestARemovedGatewaysInvitationIsRefused(t *testing.T) {
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}, configure: func(cfg *server.Config) {
		cfg.GatewayInviter = anyInvitation{}
		cfg.Membership = func() *joulev1.Membership { return nil }
	}}
	f.open()
	t.Cleanup(f.close)
	name := joulev1.GatewayTokenName("tokyo", "ABC234")
	request := &joulev1.AcceptServerInvitationRequest{Secret: f.grant(name, ledger.RoleGateway, "")}
	_, err := f.operators("").AcceptGatewayInvitation(t.Context(), request)
	f.ok(err)
	f.record(&ledger.RevokeAccess{Name: name})
	if files, err := f.operators("").AcceptGatewayInvitation(t.Context(), request); err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Errorf("got %v, %v", files, err)
	}
}
