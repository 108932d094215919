package nomad

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"
)

func scaledBy(policy map[string]any, enabled bool) (*api.Allocation, *api.Node) {
	alloc, node := placed(map[string]any{"pool": map[string]any{"active": 2}, "service": map[string]any{"port": 80, "max_concurrency": 8}})
	low, high := int64(1), int64(9)
	alloc.Job.TaskGroups[1].Scaling = &api.ScalingPolicy{Min: &low, Max: &high, Policy: policy, Enabled: &enabled}
	return alloc, node
}

func TestScaling(t *testing.T) {
	for name, tc := range map[string]struct {
		policy map[string]any
		off    bool
		want   *Scaling
	}{
		"people's":             {nil, false, nil},
		"another autoscaler's": {map[string]any{"cooldown": "1m", "check": []any{}}, false, nil},
		"switched off":         {map[string]any{"target": 4}, true, nil},
		"one key":              {map[string]any{"target": 4}, false, &Scaling{Min: 1, Max: 9, Target: 4, Idle: time.Minute, Standby: 1}},
		"all": {map[string]any{"target": "5", "idle": "90s", "standby": 0, "survive": "supplier"}, false,
			&Scaling{Min: 1, Max: 9, Target: 5, Idle: 90 * time.Second, Supplier: true}},
		"none of ours but one": {map[string]any{"survive": "host"}, false, &Scaling{Min: 1, Max: 9, Target: 8, Idle: time.Minute, Standby: 1}},
	} {
		alloc, node := scaledBy(tc.policy, !tc.off)
		c := fakeNomad(t, alloc, node)
		got, err := c.Service(t.Context(), "a1", "main")
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if diff := cmp.Diff(tc.want, got.Scaling); diff != "" {
			t.Errorf("%s: (-want +got)\n%s", name, diff)
		}
		if task, err := c.Task(t.Context(), "a1", "main"); err != nil || task.Scaled != (tc.want != nil) {
			t.Errorf("%s: got %+v, %v", name, task, err)
		}
	}
}

func TestBadScaling(t *testing.T) {
	for want, policy := range map[string]map[string]any{
		"scaling.policy.cooldown: not one of":          {"target": 4, "cooldown": "1m"},
		"scaling.policy.target: must be a number from": {"target": 9},
		"got many": {"standby": "many"},
		`scaling.policy.idle: must be a time from 1s to 24h0m0s such as "90s", got 90`: {"idle": 90},
		`must be "host" or "supplier"`: {"survive": "all"},
	} {
		alloc, node := scaledBy(policy, true)
		if _, err := fakeNomad(t, alloc, node).Task(t.Context(), "a1", "main"); !errors.Is(err, ErrBadTerms) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", policy, err, want)
		}
	}
	alloc, node := scaledBy(map[string]any{"target": 4}, true)
	delete(alloc.Job.TaskGroups[1].Tasks[0].Config, "service")
	if _, err := fakeNomad(t, alloc, node).Task(t.Context(), "a1", "main"); err == nil || !strings.Contains(err.Error(), "add a service block") {
		t.Errorf("without a service: got %v", err)
	}
}

// scalingNomad serves the evaluations of the job "job" in the namespace "acme". scale handles the job's scaling requests.
func scalingNomad(t *testing.T, evals []api.Evaluation, scale http.HandlerFunc) *Client {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("/v1/job/job/scale", scale)
	mux.HandleFunc("GET /v1/job/job/evaluations", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("namespace") != "acme" {
			t.Errorf("%s doesn't name the job's namespace", r.URL)
		}
		_ = json.NewEncoder(w).Encode(evals)
	})
	srv := httptest.NewServer(mux)
	t.Cleanup(srv.Close)
	c, err := NewClient(srv.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestASubmittedJobIsScaledOnlyOnceItIsScheduled(t *testing.T) {
	submitted := api.Evaluation{TriggeredBy: "job-register", Status: api.EvalStatusPending}
	scheduled := api.Evaluation{TriggeredBy: "job-register", Status: api.EvalStatusComplete}
	scaled := api.Evaluation{TriggeredBy: "job-scaling", Status: api.EvalStatusPending}
	blocked := api.Evaluation{TriggeredBy: "queued-allocs", Status: api.EvalStatusBlocked}
	for name, tc := range map[string]struct {
		evals []api.Evaluation
		count *int
		want  error
	}{
		"a new job":                        {[]api.Evaluation{submitted}, p(1), ErrBusy},
		"a new version":                    {[]api.Evaluation{scheduled, submitted}, p(5), ErrBusy},
		"a scheduled job":                  {[]api.Evaluation{scheduled}, p(1), nil},
		"a job that has just been scaled":  {[]api.Evaluation{scheduled, scaled}, p(5), nil},
		"a job that waits for room":        {[]api.Evaluation{scheduled, blocked}, p(1), nil},
		"a job whose evaluations are gone": {nil, p(1), nil},
		"an event without a count":         {[]api.Evaluation{submitted}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			requests := make(chan struct{}, 1)
			c := scalingNomad(t, tc.evals, func(w http.ResponseWriter, _ *http.Request) {
				requests <- struct{}{}
				_, _ = w.Write([]byte("{}"))
			})
			err := c.Scale(t.Context(), "acme", "job", "group", tc.count, 7, "")
			if !errors.Is(err, tc.want) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
			if got, want := len(requests) == 1, tc.want == nil; got != want {
				t.Errorf("Nomad got the request: %t, want %t", got, want)
			}
		})
	}
}

func TestAJobIsNotScaledIfItsEvaluationsAreUnknown(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/job/job/evaluations" {
			t.Errorf("Nomad got a request for %s", r.URL.Path)
		}
		http.Error(w, "No cluster leader", http.StatusInternalServerError)
	}))
	defer srv.Close()
	c, err := NewClient(srv.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	err = c.Scale(t.Context(), "acme", "job", "group", p(2), 7, "")
	if !errors.Is(err, ErrUnreachable) {
		t.Errorf("got %v, want %v", err, ErrUnreachable)
	}
}

func TestMissing(t *testing.T) {
	got := Missing(map[string]*api.AllocationMetric{"g": {NodesEvaluated: 6, ConstraintFiltered: map[string]int{"missing devices": 2, "missing drivers": 1},
		DimensionExhausted: map[string]int{"memory": 1}}, "h": {}})
	want := "2 hosts without such a GPU; 1 host can't take Joule's tasks now (joule host list says why); 1 host without so much free memory; no host in the job's datacenters and node pool takes work"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
