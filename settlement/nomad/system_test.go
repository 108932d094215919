package nomad

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// A pool in a system job gets no lease, and one that has leases already is never scaled.
func TestPoolInASystemJob(t *testing.T) {
	for _, kind := range []string{"system", "sysbatch"} {
		alloc, node := placed(map[string]any{"pool": map[string]any{"active": 1}, "service": map[string]any{"port": 80}})
		alloc.Job.Type = &kind
		alloc.Job.TaskGroups[1].Scaling = &api.ScalingPolicy{Max: p(int64(1)), Policy: map[string]any{"idle": "1m"}}
		c := fakeNomad(t, alloc, node)
		if _, err := c.Task(t.Context(), "a1", "main"); !errors.Is(err, ErrBadTerms) || !strings.Contains(err.Error(), kind) {
			t.Errorf("%s: got %v", kind, err)
		}
		if s, err := c.Service(t.Context(), "a1", "main"); err != nil || s.Scaling != nil {
			t.Errorf("%s: got %+v, %v", kind, s, err)
		}
	}
}

// Nomad answers 500 both for a job that has changed and for its own troubles.
func TestScaleOfAChangedJob(t *testing.T) {
	for body, want := range map[string]error{"rpc error: Enforcing job modify index 7: job exists with conflicting job modify index: 9": ErrBusy, "No cluster leader": ErrUnreachable} {
		c := scalingNomad(t, nil, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, http.StatusInternalServerError) })
		err := c.Scale(t.Context(), "acme", "job", "group", p(2), 7, "")
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", body, err, want)
		}
	}
}
