package front

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

// stoppingNomad has one job with one allocation, which ends some time after the job's stop.
type stoppingNomad struct {
	version, hook string
	takes         time.Duration
	stopped       time.Time
}

func (n *stoppingNomad) RoundTrip(r *http.Request) (*http.Response, error) {
	var answer any
	switch {
	case r.Method == http.MethodDelete && r.URL.Query().Get("purge") == "false":
		n.stopped, answer = time.Now(), api.JobDeregisterResponse{}
	case r.URL.Path == "/v1/agent/self":
		answer = json.RawMessage(`{"config":{"Version":{"Version":"` + n.version + `"}}}`)
	case strings.HasSuffix(r.URL.Path, "/allocations"):
		alloc := api.AllocationListStub{TaskGroup: "g", ClientStatus: api.AllocClientStatusRunning}
		if !n.stopped.IsZero() && time.Since(n.stopped) >= n.takes {
			alloc.ClientStatus = api.AllocClientStatusComplete
		}
		answer = []api.AllocationListStub{alloc}
	default:
		answer = new(api.Job).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("upload", "joule").SetLifecycle(&api.TaskLifecycle{Hook: n.hook})))
	}
	header := http.Header{"X-Nomad-Index": {"1"}, "X-Nomad-Lastcontact": {"0"}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: -1, Body: io.NopCloser(strings.NewReader(string(testkit.Must(json.Marshal(answer)))))}, nil
}

func TestAPurgeWaitsForPoststopTasks(t *testing.T) {
	for name, c := range map[string]struct {
		nomad   stoppingNomad
		query   string
		waits   time.Duration
		refusal string
	}{
		"a short task":     {stoppingNomad{version: "1.11.3", hook: "poststop", takes: 5 * time.Second}, "purge=true", 5 * time.Second, ""},
		"a long task":      {stoppingNomad{version: "1.11.3", hook: "poststop", takes: time.Hour}, "purge=1", poststopWait, `its poststop task "upload" hasn't ended`},
		"given up":         {stoppingNomad{version: "1.11.3", hook: "poststop", takes: time.Hour}, "purge=true&joule_confirm=shop", 0, ""},
		"no purge":         {stoppingNomad{version: "1.11.3", hook: "poststop", takes: time.Hour}, "purge=false", 0, ""},
		"no poststop task": {stoppingNomad{version: "1.11.3", hook: "prestart", takes: time.Hour}, "purge=true", 0, ""},
		"Nomad 1.6":        {stoppingNomad{version: "1.6.2", hook: "poststop", takes: time.Hour}, "purge=true", 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: &c.nomad}}))
				in := httptest.NewRequestWithContext(t.Context(), http.MethodDelete, "/v1/job/shop?"+c.query, nil)
				began := time.Now()
				err := deregister(&request{Front: &Front{Nomad: client}, in: in, query: in.URL.Query(), id: "shop"})
				if time.Since(began) != c.waits || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
					t.Errorf("got %v after %v, want %q after %v", err, time.Since(began), c.refusal, c.waits)
				}
			})
		})
	}
}
