package batch

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

// RoundTrip serves a client in virtual time.
func (n *fakeNomad) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := httptest.NewRecorder()
	n.ServeHTTP(answer, r)
	return answer.Result(), nil
}

// runWithoutExec follows a run with --out whose tasks can't be reached, so none of their files arrive directly.
func (n *fakeNomad) runWithoutExec(ctx context.Context, t *testing.T, fetchRescued func(alloc string) error) error {
	n.logs = map[string]string{"main.stdout.0": ""}
	client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: n}}))
	spec := &Spec{Name: "j", Out: t.TempDir(), FetchRescued: func(_, alloc string, _ []string) error { return fetchRescued(alloc) }}
	_, err := (&Runner{nomad: client, out: io.Discard, err: io.Discard}).Run(ctx, spec)
	return err
}

func TestR3_CtrlCDoesNotHideMissingFiles(t *testing.T) {
	for _, rescueErr := range []error{nil, errors.New("the region has no bucket")} {
		synctest.Test(t, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			go func() {
				synctest.Wait() // the job is submitted
				interrupt()
			}()
			stopped := deadAlloc(1, "stop", &api.TaskEvent{Type: api.TaskKilling}, &api.TaskEvent{Type: api.TaskTerminated})
			n := &fakeNomad{allocs: [][]api.AllocationListStub{{stopped}}}
			err := n.runWithoutExec(ctx, t, func(string) error { return rescueErr })
			if !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "no files were fetched") != (rescueErr != nil) {
				t.Errorf("got %q after a rescue that returned %v", err, rescueErr)
			}
		})
	}
}

func TestR6_AReplacedAttemptsRescueIsNotFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		exited := &api.TaskEvent{Type: api.TaskTerminated}
		drained, last := deadAlloc(1, "stop", &api.TaskEvent{Type: api.TaskKilling}, exited), deadAlloc(2, "run", exited)
		n := &fakeNomad{allocs: [][]api.AllocationListStub{{drained}, {drained, last}}}
		var fetched []string
		err := n.runWithoutExec(t.Context(), t, func(alloc string) error {
			fetched = append(fetched, alloc)
			return nil
		})
		if err != nil || !slices.Equal(fetched, []string{last.ID}) {
			t.Errorf("got %v and the files of %q, want only those of %q", err, fetched, last.ID)
		}
	})
}
