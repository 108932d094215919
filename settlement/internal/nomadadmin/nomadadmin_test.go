package nomadadmin

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// startNomad starts a Nomad cluster of one server, and bootstraps it with token.
func startNomad(t *testing.T, token string) *Servers {
	server := nomadtest.New(t)
	files := server.StartWithTLS()
	roots, err := tlsca.ReadPool("ca", files.CA)
	testkit.NoError(t, err)
	pair, err := tlsca.ReadPair("", files.Cert, files.Key)
	testkit.NoError(t, err)

	client, err := api.NewClient(&api.Config{Address: server.URL, SecretID: token})
	testkit.NoError(t, err)
	s := &Servers{
		API: client, Log: slog.New(slog.DiscardHandler),
		Token:      func() (string, error) { return token, nil },
		SecretsKey: func() (string, error) { return "the secrets key of both clusters", nil },
		SetToken: func(next string) error {
			token = next
			client.SetSecretID(next)
			return nil
		},
		TLS: func() (*tls.Config, error) {
			return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, Certificates: []tls.Certificate{*pair}, ServerName: "server.global.nomad"}, nil
		},
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s.Bootstrap(ctx)
	testkit.NoError(t, ctx.Err())
	return s
}

func TestStateMovesToAnotherCluster(t *testing.T) {
	const oldToken = "11111111-1111-1111-1111-111111111111"
	old := startNomad(t, oldToken)
	variable := &api.Variable{Path: "shop", Items: api.VariableItems{"sign": "open"}}
	testkit.Eventually(t, time.Minute, "the keyring", func() error { // the leader creates it in the background
		_, _, err := old.API.Variables().Create(variable, nil)
		return err
	})
	saved, err := old.Save(t.Context())
	testkit.NoError(t, err)
	if bytes.Contains(saved, []byte(oldToken)) {
		t.Error("the saved state shows the management token")
	}

	var seenByHosts uint64
	for range 50 {
		written, _, err := old.API.Variables().Update(variable, nil)
		testkit.NoError(t, err)
		seenByHosts = written.ModifyIndex
	}

	fresh := startNomad(t, "22222222-2222-2222-2222-222222222222")
	stranger := *fresh
	stranger.SecretsKey = func() (string, error) { return "another key", nil }
	if _, err := stranger.Restore(t.Context(), saved); err == nil || !strings.Contains(err.Error(), "another secrets_key_file") {
		t.Errorf("with another key: got %v", err)
	}
	for _, wantNewToken := range []bool{true, false} { // it can be repeated if the ledger's restore fails
		newToken, err := fresh.Restore(t.Context(), saved)
		testkit.NoError(t, err)
		if newToken != wantNewToken {
			t.Errorf("newToken: got %t, want %t", newToken, wantNewToken)
		}
		restored, _, err := fresh.API.Variables().Read("shop", nil)
		testkit.NoError(t, err)
		if restored.Items["sign"] != "open" {
			t.Errorf("the variable has %v", restored.Items)
		}
		written, _, err := fresh.API.Variables().Update(restored, nil)
		testkit.NoError(t, err)
		if written.ModifyIndex <= seenByHosts {
			t.Errorf("a new change has the index %d, but hosts have seen %d and would ignore it", written.ModifyIndex, seenByHosts)
		}
	}

	var self agent
	_, err = fresh.API.Raw().Query("/v1/agent/self", &self, nil)
	testkit.NoError(t, err)
	self.Config.Addresses.RPC, self.Config.Addresses.Serf = "10.0.0.1", "10.0.0.1"
	if got := fmt.Sprint(self.exposure()); got != "[its gossip listens on 10.0.0.1 without encryption]" {
		t.Errorf("this Nomad, if it listened on a network: got %s", got)
	}
	watcher := &Watcher{Server: "s1", API: fresh.API, Unmanaged: func(context.Context) bool { return true }}
	if alerts := watcher.look(t.Context()); len(alerts) != 1 || alerts[0].Code != "nomad_unmanaged" {
		t.Errorf("on loopback, without a management token: got %v", alerts)
	}
}

func TestExposure(t *testing.T) {
	const server = `"Server": {"Enabled": true}, `
	for _, tt := range []struct{ config, want string }{
		{server + `"Addresses": {"HTTP": "127.0.0.1 ::1", "RPC": "127.0.0.1"}`, ""},
		{server + `"Addresses": {"HTTP": "127.0.0.1", "RPC": "10.0.0.1"}, "TLSConfig": {"EnableRPC": true}`, "its ACLs are off"},
		{server + `"Addresses": {"RPC": "0.0.0.0"}, "ACL": {"Enabled": true}`, "its RPC listens on 0.0.0.0 without mutual TLS"},
		{server + `"Addresses": {"RPC": "::"}, "ACL": {"Enabled": true}, "TLSConfig": {"EnableRPC": true, "RPCUpgradeMode": true}`, "its RPC listens on :: without mutual TLS"},
		{`"Addresses": {"HTTP": "10.0.0.1", "RPC": "10.0.0.1"}, "ACL": {"Enabled": true}, "TLSConfig": {"EnableHTTP": true}`, "its HTTP API listens on 10.0.0.1 without mutual TLS"},
		{`"Addresses": {"HTTP": "10.0.0.1"}, "ACL": {"Enabled": true}, "TLSConfig": {"EnableHTTP": true, "VerifyHTTPSClient": true}`, ""},
	} {
		var self agent
		testkit.NoError(t, json.Unmarshal([]byte(`{"config": {`+tt.config+`}}`), &self))
		if got := strings.Join(self.exposure(), "; "); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.config, got, tt.want)
		}
	}
}
