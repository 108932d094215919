package nomad

import (
	"errors"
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

func TestMissing(t *testing.T) {
	got := Missing(map[string]*api.AllocationMetric{"g": {NodesEvaluated: 6, ConstraintFiltered: map[string]int{"missing devices": 2, "missing drivers": 1},
		DimensionExhausted: map[string]int{"memory": 1}}, "h": {}})
	want := "2 hosts without such a GPU; 1 host can't take Joule's tasks now (joule host list says why); 1 host without so much free memory; no host in the job's datacenters and node pool takes work"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
