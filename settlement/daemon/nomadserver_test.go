package daemon

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

func (s *servers) backUp(i int) []byte {
	stream := must(must(client.DialOperator("http://"+s.cfgs[i].Listen, "")).SaveSnapshot(s.t.Context(), &joulev1.SaveSnapshotRequest{}))
	var file bytes.Buffer
	for stream.Receive() {
		file.Write(stream.Msg().Chunk)
	}
	testkit.NoError(s.t, stream.Err(), stream.Close())
	return file.Bytes()
}

func (s *servers) restore(i int, r *joulev1.RestoreSnapshotRequest) (*joulev1.RestoreSnapshotResponse, error) {
	stream := must(must(client.DialOperator("http://"+s.cfgs[i].Listen, "")).RestoreSnapshot(s.t.Context()))
	_ = stream.Send(r) // the answer says why
	return stream.CloseAndReceive()
}

// ownNomad is a real Nomad at a fixed address, which the servers take for their own.
type ownNomad struct {
	t      *testing.T
	dir    string
	url    string
	target atomic.Pointer[url.URL]
}

const managementToken = "11111111-1111-1111-1111-111111111111"

func newOwnNomad(t *testing.T) *ownNomad {
	n := &ownNomad{t: t, dir: t.TempDir()}
	n.startEmpty()
	toTarget := func(r *httputil.ProxyRequest) { r.SetURL(n.target.Load()) }
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: toTarget, ErrorLog: log.New(io.Discard, "", 0)})
	t.Cleanup(proxy.Close)
	n.url = proxy.URL
	testkit.NoError(t, os.WriteFile(n.dir+"/token", []byte(managementToken), 0o600), os.WriteFile(n.dir+"/secrets.key", []byte(rand.Text()), 0o600))
	return n
}

func (n *ownNomad) startEmpty() {
	server := nomadtest.New(n.t)
	files := server.StartWithTLS()
	for name, file := range map[string]string{"ca": files.CA, "cert": files.Cert, "key": files.Key} {
		testkit.NoError(n.t, os.WriteFile(n.dir+"/"+name, must(os.ReadFile(file)), 0o600))
	}
	n.target.Store(must(url.Parse(server.URL)))
}

func (n *ownNomad) serve(cfg *Config) {
	cfg.Nomad, cfg.NomadTokenFile, cfg.SecretsKeyFile = n.url, n.dir+"/token", n.dir+"/secrets.key"
	cfg.NomadClients, cfg.NomadServer = &NomadClientsConfig{CAFile: n.dir + "/ca"}, &NomadServerConfig{CertFile: n.dir + "/cert", KeyFile: n.dir + "/key"}
}

func TestRestoringOnlyNomadsState(t *testing.T) {
	testkit.Slow(t)
	nomad, ctx := newOwnNomad(t), t.Context()
	s, other := newServers(t, 3, 3), newServers(t, 1, 1)
	var ledgerNode *node.Node
	s.cfgs[0].opened = func(n *node.Node) { ledgerNode = n }
	for i := range s.cfgs {
		nomad.serve(&s.cfgs[i])
	}
	nomad.serve(&other.cfgs[0])
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	s.supplier(0, "first")
	s.world(0)
	secret := &joulev1.SetSecretRequest{Customer: "acme", Name: "PASSWORD", Value: "hunter2"}
	s.eventually("a secret", func() error {
		_, err := s.api(0).SetSecret(ctx, secret)
		return err
	})
	submit := func(cmd ledger.Command) ledger.LeaseID {
		result, err := ledgerNode.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: cmd})
		testkit.NoError(t, err, result.Err())
		return ledger.LeaseID(result.ID)
	}
	open := func(job string) ledger.LeaseID {
		return submit(&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: job, Group: "g", Task: "main", Alloc: rand.Text(), Invocation: "i"})
	}
	direct, inAcme := must(api.NewClient(&api.Config{Address: nomad.url, SecretID: managementToken})), &api.QueryOptions{Namespace: "acme"}
	leases := map[string]ledger.LeaseID{}
	for _, name := range []string{"running", "killed-by-the-loss", "stopped-before", "tried-afterwards", "moved", "db", "upgraded-db"} {
		job := api.NewServiceJob(name, name, "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("main", "joule")))
		job.SetMeta("joule_guard", fmt.Sprint(strings.HasSuffix(name, "db")))
		_, _, err := direct.Jobs().Register(job, &api.WriteOptions{Namespace: "acme"})
		testkit.NoError(t, err)
		leases[name] = open(name)
	}
	end := func(job string) { submit(&ledger.CloseLease{Lease: leases[job], Reason: ledger.CloseOperator}) }
	file := s.backUp(0)
	other.start(0)
	other.wait(0)
	other.supplier(0, "stranger")
	ofOtherCluster := other.backUp(0)
	other.mustStop(0)
	end("stopped-before")
	end("tried-afterwards")
	open("newer")
	asCustomer := must(api.NewClient(&api.Config{Address: "http://" + s.cfgs[1].Listen, Namespace: "acme"}))
	_, _, err := asCustomer.Jobs().List(nil) // the server makes a token that the backup lacks
	testkit.NoError(t, err)
	mayRenewToken := time.After(10 * time.Second)
	for _, job := range []string{"moved", "upgraded-db"} {
		end(job)
		open(job)
	}
	must(s.api(0).CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: "later", Name: "later", Namespace: "later"}))
	refuses := func(r *joulev1.RestoreSnapshotRequest, want string) {
		t.Helper()
		if _, err := s.restore(1, r); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: file, OnlyNomad: true}, "hasn't lost its state")

	nomad.startEmpty()
	withoutState := s.backUp(0) // its ACLs aren't bootstrapped
	s.eventually("Nomad's new start", func() error {
		_, _, _ = direct.ACLTokens().BootstrapOpts(managementToken, nil) // it may be done
		keys, _, err := direct.Keyring().List(nil)
		if len(keys) == 0 {
			return errors.Join(err, errors.New("no key"))
		}
		return nil
	})
	end("killed-by-the-loss")
	open("tried-afterwards")
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: file}, "has a history already")
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: file, OnlyNomad: true, WithoutNomad: true}, "together with")
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: file[:len(file)/2], OnlyNomad: true}, "snapshot: read backup")
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: withoutState, OnlyNomad: true}, "doesn't have Nomad's state")
	refuses(&joulev1.RestoreSnapshotRequest{Chunk: ofOtherCluster, OnlyNomad: true}, "of another cluster")

	accounts := func() string {
		return fmt.Sprint(must(s.api(0).ListAccounts(ctx, &joulev1.ListAccountsRequest{})).Accounts)
	}
	before := accounts()
	restored, err := s.restore((s.leader()+1)%3, &joulev1.RestoreSnapshotRequest{Chunk: file, OnlyNomad: true})
	testkit.NoError(t, err)
	if want := []string{"acme/newer", "acme/stopped-before", "acme/tried-afterwards", "acme/upgraded-db"}; !slices.Equal(restored.StoppedJobs, want) {
		t.Errorf("stopped: got %v, want %v", restored.StoppedJobs, want)
	}
	<-mayRenewToken
	if _, _, err := asCustomer.Jobs().List(nil); err != nil {
		t.Errorf("the customer's first call after the restore: %v", err)
	}
	for i := range s.cfgs {
		list := must(s.api(i).ListSecrets(ctx, &joulev1.ListSecretsRequest{Customer: "acme"}))
		if len(list.Secrets) != 1 {
			t.Errorf("server %d lists the secrets %v", i, list.Secrets)
		}
	}
	variable, _, err := direct.Variables().Read("joule/secrets/PASSWORD", inAcme)
	testkit.NoError(t, err)
	if opened := must(must(s.cfgs[0].secretsKey()).Open("acme", secret.Name, variable.Items["sealed"])); string(opened.Value) != secret.Value {
		t.Errorf("the secret is %q", opened.Value)
	}
	var isRecovered bool
	testkit.NoError(t, ledgerNode.ReadHere(func(l *ledger.Ledger) { _, isRecovered = l.LastRecovery() }))
	if after := accounts(); after != before || isRecovered {
		t.Errorf("the ledger has changed from %s to %s", before, after)
	}
	s.eventually("the namespace of a later customer", func() error {
		_, _, err := direct.Namespaces().Info("later", nil)
		return err
	})
}
