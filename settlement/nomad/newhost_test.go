package nomad

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestAPendingTestTaskHasAReason(t *testing.T) {
	for tasks, want := range map[string]string{`null`: "hasn't reported", `{"test": {"Events": [{"Type": "Received"}]}}`: "Received"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `[{"ClientStatus": "pending", "TaskStates": %s}]`, tasks)
		}))
		t.Cleanup(server.Close)
		state, event, err := testkit.Must(NewClient(server.URL, "")).TestTaskState(t.Context(), "test", "pc")
		if state != "pending" || !strings.Contains(event, want) {
			t.Errorf("got %s, %q, %v; want %q", state, event, err, want)
		}
	}
}

func TestATestTaskWithoutABridgeNamesTheModule(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := `[]`
		if strings.HasSuffix(r.URL.Path, "/evaluations") {
			answer = `[{"FailedTGAllocs": {"test": {"ConstraintFiltered": {"missing network": 1}}}}]`
		}
		_, _ = fmt.Fprint(w, answer)
	}))
	defer server.Close()
	_, event, err := testkit.Must(NewClient(server.URL, "")).TestTaskState(t.Context(), "test", "pc")
	if !strings.Contains(event, "modprobe bridge") {
		t.Errorf("got %q, %v", event, err)
	}
}

func TestH3_AHostWithoutCNIIsTestedWithoutABridge(t *testing.T) {
	for plugin, want := range map[string]int{"": 0, "v1.3.0": 1} {
		registered := make(chan *api.Job, 1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("X-Nomad-Index", "1")
			w.Header().Set("X-Nomad-LastContact", "0")
			var answer any
			switch r.URL.Path {
			case "/v1/nodes":
				answer = []api.NodeListStub{{ID: "n"}}
			case "/v1/node/n":
				answer = api.Node{Attributes: map[string]string{"plugins.cni.version.bridge": plugin}}
			case "/v1/jobs":
				var request api.JobRegisterRequest
				_ = json.NewDecoder(r.Body).Decode(&request) // without a job, the test fails
				registered <- request.Job
			}
			_ = json.NewEncoder(w).Encode(answer)
		}))
		testkit.NoError(t, testkit.Must(NewClient(server.URL, "")).StartTestTask(t.Context(), "test", "pc"))
		if got := len((<-registered).TaskGroups[0].Networks); got != want {
			t.Errorf("with the plugin %q, the test task has %d networks, want %d", plugin, got, want)
		}
		server.Close()
	}
}
