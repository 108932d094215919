package nomad

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// D1: a start is held back wherever Nomad judges health by it, and nowhere else.
func TestRollout(t *testing.T) {
	poststart := func(sidecar bool) func(*api.Allocation, *api.TaskGroup) {
		return func(_ *api.Allocation, g *api.TaskGroup) {
			g.Tasks[1].Lifecycle = &api.TaskLifecycle{Hook: "poststart", Sidecar: sidecar}
		}
	}
	judged := func(healthy bool) func(*api.Allocation, *api.TaskGroup) {
		return func(a *api.Allocation, _ *api.TaskGroup) {
			a.DeploymentStatus = &api.AllocDeploymentStatus{Healthy: &healthy}
		}
	}
	for name, tc := range map[string]struct {
		change       func(*api.Allocation, *api.TaskGroup)
		await, trial bool
		note         string
	}{
		"a new version":            {func(*api.Allocation, *api.TaskGroup) {}, true, true, ""},
		"the first version":        {func(a *api.Allocation, _ *api.TaskGroup) { a.Job.Version = nil }, true, false, ""},
		"a drain's replacement":    {func(a *api.Allocation, _ *api.TaskGroup) { a.DeploymentID = "" }, true, false, ""},
		"a batch job":              {func(a *api.Allocation, _ *api.TaskGroup) { a.Job.Type = p("batch") }, false, false, ""},
		"health is set by hand":    {func(_ *api.Allocation, g *api.TaskGroup) { g.Update.HealthCheck = p("manual") }, false, false, ""},
		"restart of a healthy one": {judged(true), false, false, ""},
		"and of an unhealthy one":  {judged(false), true, true, ""},
		"a warm-up task":           {poststart(false), false, false, `poststart task "side"`},
		"a sidecar":                {poststart(true), true, true, ""},
		"all at once":              {func(_ *api.Allocation, g *api.TaskGroup) { g.Update.MaxParallel = p(2) }, true, true, "stops all"},
		"all after a canary":       {func(_ *api.Allocation, g *api.TaskGroup) { g.Update.MaxParallel, g.Update.Canary = p(2), p(1) }, true, true, ""},
	} {
		alloc, node := placed(map[string]any{"pool": map[string]any{"active": 1, "ready_http": "http://127.0.0.1/"}, "service": map[string]any{"port": 80}})
		alloc.DeploymentID, alloc.Job.Type, alloc.Job.Version = "d1", p("service"), p(uint64(1))
		g := alloc.Job.TaskGroups[1]
		g.Count, g.Update = p(2), api.DefaultUpdateStrategy()
		g.Update.HealthyDeadline = p(time.Hour)
		tc.change(alloc, g)
		task, err := fakeNomad(t, alloc, node).Task(t.Context(), "a1", "main")
		if err != nil {
			t.Fatal(err)
		}
		r := task.Rollout
		if r.AwaitReady != tc.await || r.Trial != tc.trial || !strings.Contains(r.Note, tc.note) || tc.note == "" && r.Note != "" || r.Start != time.Hour || r.Overtime != 2*time.Hour {
			t.Errorf("%s: got %+v", name, r)
		}
	}
}

// A Nomad that doesn't answer is not one that wants a task stopped.
func TestMember(t *testing.T) {
	alloc, node := placed(nil)
	c := fakeNomad(t, alloc, node)
	for id, want := range map[string][2]bool{"a1": {true, false}, "purged": {false, false}, "broken": {false, true}} {
		if _, wanted, err := c.Member(t.Context(), id, "main"); [2]bool{wanted, err != nil} != want {
			t.Errorf("%s: got %t, %v", id, wanted, err)
		}
	}
}
