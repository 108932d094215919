package server_test

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/tasklog"
)

// variables stands in for one namespace of Nomad's; cli/e2e has the real ones.
type variables map[string]string

func (v variables) PutSecret(_ context.Context, _, name, sealed string) (nomad.StoredSecret, error) {
	v[name] = sealed
	return nomad.StoredSecret{}, nil
}

func (v variables) Secret(_ context.Context, _, name string) (nomad.StoredSecret, error) {
	if v[name] == "" {
		return nomad.StoredSecret{}, nomad.ErrNoSecret
	}
	return nomad.StoredSecret{Sealed: v[name]}, nil
}

func (v variables) SecretNames(context.Context, string) ([]string, error) {
	return slices.Sorted(maps.Keys(v)), nil
}

func (v variables) DeleteSecret(_ context.Context, _, name string) error {
	delete(v, name)
	return nil
}

func (f *fixture) forApps(cfg *server.Config) {
	var err error
	f.variables = variables{}
	cfg.Secrets, cfg.BucketJobs = f.variables, bucketJob{}
	cfg.SecretsKey, err = secrets.NewKey(strings.Repeat("k", 32))
	f.ok(err)
	cfg.TaskLogs, err = tasklog.Open(f.t.TempDir(), 1<<20)
	f.ok(err)
}

// secondHost enrolls a host that has no lease.
func (f *fixture) secondHost() ed25519.PrivateKey {
	public, key, _ := ed25519.GenerateKey(nil)
	_, err := f.api.EnrollHost(f.t.Context(), &joulev1.EnrollHostRequest{Key: "second", Name: "second", Supplier: "lab", Class: "crowd", PublicKey: public})
	f.ok(err)
	return key
}

func TestOnlyTheTasksHostGetsItsSecrets(t *testing.T) {
	f := start(t)
	f.world()
	for _, name := range []string{"named", "other"} {
		_, err := f.api.SetSecret(t.Context(), &joulev1.SetSecretRequest{Customer: "acme", Name: name, Value: "value of " + name})
		f.ok(err)
	}
	f.allocs.tasks["a1"].Secrets = []string{"named"}
	lease := f.openLease().LeaseId
	me, _ := secrets.NewRecipient(lease)
	stranger, _ := secrets.NewRecipient(lease)
	fetch := func(what, want, host string, key ed25519.PrivateKey, sealFor, openBy secrets.Recipient) {
		t.Helper()
		var values map[string]string
		resp, err := joulev1connect.NewTaskServiceClient(http.DefaultClient, f.url).FetchSecrets(t.Context(), &joulev1.FetchSecretsRequest{
			Auth: signed(key, host, "FetchSecrets", fmt.Sprintf("%d %x", lease, me.PublicKey()), time.Now()), LeaseId: lease, PublicKey: sealFor.PublicKey()})
		if err == nil {
			values, err = openBy.Open(resp.Sealed)
		}
		if got := fmt.Sprint(values, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
	fetch("its host", "map[named:value of named]", "h1", f.key, me, me)
	fetch("a repeated request", "can't be decrypted", "h1", f.key, me, stranger)
	fetch("with another key in it", "signature", "h1", f.key, stranger, stranger)
	fetch("another host", "not_found", "second", f.secondHost(), me, me)
	f.variables["named"] = f.variables["other"]
	fetch("copied to another name", "changed in Nomad", "h1", f.key, me, me)
	if list, err := f.api.ListSecrets(t.Context(), &joulev1.ListSecretsRequest{Customer: "acme"}); err != nil || list.Secrets[0].Fault == "" || list.Secrets[1].Fault != "" {
		t.Errorf("the list: got %v, %v, want a fault of the first alone", list, err)
	}
	_, err := f.api.CloseLease(t.Context(), &joulev1.CloseLeaseRequest{Key: "close", LeaseId: lease})
	f.ok(err)
	fetch("after the lease", "not_found", "h1", f.key, me, me)
}

func TestOnlyTheTasksHostWritesItsLog(t *testing.T) {
	f := start(t)
	f.world()
	lease := f.openLease().LeaseId
	for i, key := range []ed25519.PrivateKey{f.secondHost(), f.key} {
		host := []string{"second", "h1"}[i]
		lines := []*joulev1.LogLine{{Stream: "stdout", Position: 1, Text: "by " + host, Host: "made-up", LeaseId: 9}}
		b, _ := proto.Marshal(&joulev1.TaskReports{Tasks: []*joulev1.TaskReport{{LeaseId: 99, Lines: lines}, {LeaseId: lease, Lines: lines}}})
		_, err := joulev1connect.NewTaskServiceClient(http.DefaultClient, f.url).ReportTasks(t.Context(),
			&joulev1.ReportTasksRequest{Auth: signed(key, host, "ReportTasks", fmt.Sprintf("%x", sha256.Sum256(b)), time.Now()), Reports: b})
		f.ok(err)
	}
	log, err := f.api.ReadLog(t.Context(), &joulev1.ReadLogRequest{Customer: "acme", Job: "job"})
	if f.ok(err); len(log.Lines) != 1 || log.Lines[0].Host != "h1" {
		t.Errorf("got %v, want one line of h1", log.Lines)
	}
	if page, err := f.api.GetTaskLog(t.Context(), &joulev1.GetTaskLogRequest{LeaseId: lease}); page.GetStdout() != "by h1\n" {
		t.Errorf("for the dashboard: got %v, %v", page, err)
	}
}
