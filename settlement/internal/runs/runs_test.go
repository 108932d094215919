package runs

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

type emptyLedger struct{}

func (emptyLedger) Read(_ context.Context, fn func(*ledger.Ledger) error) error {
	return fn(ledger.New())
}

func TestRecordsInARealNomad(t *testing.T) {
	server := nomadtest.New(t)
	server.Start("")
	client, _ := server.Bootstrap()
	for _, namespace := range []string{"acme", "rival"} {
		_, err := client.Namespaces().Register(&api.Namespace{Name: namespace}, nil)
		testkit.NoError(t, err)
	}
	newServer := func() *Records { return New(client, emptyLedger{}, slog.New(slog.DiscardHandler)) }
	records := newServer()
	submit := func(namespace string, job *api.Job) {
		job.Namespace = &namespace
		_, _, err := client.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		_, err = records.sync(t.Context(), api.AllNamespacesNamespace)
		testkit.NoError(t, err)
	}
	wants := func(name, want string) *joulev1.ListRunsResponse {
		t.Helper()
		var got []string
		page := &joulev1.ListRunsResponse{}
		for first := true; first || page.NextPageToken != 0; first = false {
			var err error
			page, err = records.List(t.Context(), "acme", &joulev1.ListRunsRequest{Name: name, PageSize: 2, PageToken: page.NextPageToken, WithJob: true})
			testkit.NoError(t, err)
			for _, run := range page.Runs {
				got = append(got, run.Id+" "+run.State)
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%q: got %q, want %s", name, got, want)
		}
		return page
	}

	submit("acme", runJob("sweep/run-a", "first123"))
	submit("acme", runJob("sweep/run-b", "second12").SetMeta(bucket.SecretMeta, "bucket-temp-used"))
	submit("acme", runJob("solo", "ü/../x"))
	submit("acme", runJob("other", ""))
	submit("rival", runJob("sweep/run-a", "rivals12"))
	wants("", "ü/../x waiting, second12 waiting, first123 waiting")
	wants("sweep", "second12 waiting, first123 waiting")
	wants("run-b", "second12 waiting")
	wants("swe", "")

	submit("acme", runJob("sweep/run-a", "third123"))
	wants("sweep/run-a", "third123 waiting, first123 stopped")
	named, err := records.namedIn(t.Context(), "acme", "Its ID is first123. Its ID is rivals12.")
	if err != nil || len(named) != 1 || named[0].Label != "sweep" {
		t.Errorf("got %v, %v", named, err)
	}

	_, _, err = client.Jobs().Deregister("solo", true, &api.WriteOptions{Namespace: "acme"})
	testkit.NoError(t, err, client.System().GarbageCollect())
	records = newServer()
	if kept := wants("solo", "ü/../x stopped"); !strings.Contains(kept.Runs[0].NomadJob, `"image":"alpine"`) {
		t.Errorf("the record has the job %.100q", kept.Runs[0].NomadJob)
	}

	t.Run("cleaning up", func(t *testing.T) {
		for _, name := range []string{"bucket-temp-used", "bucket-temp-unused", "bucket-permanent"} {
			_, _, err := client.Variables().Create(&api.Variable{Path: nomad.SecretsPath + name, Items: api.VariableItems{"sealed": "x"}}, &api.WriteOptions{Namespace: "acme"})
			testkit.NoError(t, err)
		}
		jobs, err := records.sync(t.Context(), api.AllNamespacesNamespace)
		testkit.NoError(t, err)
		c := &cleaner{store: &records.store, keyUsed: map[secretID]time.Time{}}
		for after, want := range []int{3, 2} {
			testkit.NoError(t, c.round(t.Context(), jobs, time.Now().Add(time.Duration(after)*time.Hour)))
			if left, err := records.store.list(t.Context(), "acme", nomad.SecretsPath); err != nil || len(left) != want || left[want-1].Path != nomad.SecretsPath+"bucket-temp-used" {
				t.Errorf("after %d hours, %d secrets are left, %v", after, len(left), err)
			}
		}
		wants("solo", "ü/../x stopped")
		testkit.NoError(t, c.round(t.Context(), jobs, time.Now().Add(keepFor+time.Hour)))
		wants("", "third123 waiting, second12 waiting")
	})

	writer := runJob("sweep/writer", "writer12").SetMeta(volume.Meta, "x:/x")
	writer.Namespace = new("acme")
	testkit.NoError(t, records.Enqueue(t.Context(), writer))
	submit("acme", writer)
	testkit.NoError(t, records.advance(t.Context(), "acme"))
	released, _, err := client.Jobs().Info(*writer.ID, query(t.Context(), "acme"))
	if err != nil || *released.Version != 1 || len(released.Constraints) > 0 {
		t.Errorf("a volume's only writer stays queued: %+v, %v", released, err)
	}

	client.SetSecretID("")
	if _, err := records.List(t.Context(), "acme", &joulev1.ListRunsRequest{PageSize: 1}); !errors.Is(err, nomad.ErrForbidden) {
		t.Errorf("without a token: got %v", err)
	}
}
