package revive

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// region has jobs that are all alike, and a fake Nomad in which nothing helps them.
type region struct {
	jobs             int
	job              *api.Job
	spec             nomadstate.Spec
	runs             func() bool // whether each job has a task
	hasEvaluation    bool
	deploymentStatus string

	began    time.Time
	calls    int
	remedies []string
	times    []time.Duration // of the remedies
}

func newRegion() *region {
	job := api.NewServiceJob("app", "app", "global", 50).SetMeta("joule_app", "1").AddTaskGroup(api.NewTaskGroup("g", 1))
	job.Namespace = new("acme")
	job.Canonicalize()
	return &region{jobs: 1, job: job, spec: nomadstate.Spec{Demand: admission.Room{Tasks: 1}}, runs: func() bool { return false },
		deploymentStatus: api.DeploymentStatusSuccessful}
}

func (r *region) SyncIfOlder(context.Context, time.Duration) error { return nil }
func (r *region) HasEvaluation(nomad.JobID, ...string) bool        { return r.hasEvaluation }

func (r *region) Spec(context.Context, *nomadstate.Job) (*nomadstate.Spec, error) {
	return &r.spec, nil
}

func (r *region) Jobs(string) (jobs []*nomadstate.Job) {
	for i := range r.jobs {
		jobs = append(jobs, &nomadstate.Job{JobID: nomad.JobID{Namespace: *r.job.Namespace, ID: fmt.Sprint(i)}, Type: *r.job.Type})
	}
	return jobs
}

func (r *region) HoldingRoom(string) (allocs []*nomadstate.Allocation) {
	if !r.runs() {
		return nil
	}
	for _, job := range r.Jobs("") {
		allocs = append(allocs, &nomadstate.Allocation{Namespace: job.Namespace, JobID: job.ID, DesiredStatus: api.AllocDesiredStatusRun,
			AllocatedResources: nomadstate.Resources{Tasks: map[string]api.AllocatedTaskResources{"t": {}}}})
	}
	return allocs
}

func (r *region) RoundTrip(request *http.Request) (*http.Response, error) {
	r.calls++
	var body any = r.job
	switch verb := path.Base(request.URL.Path); verb {
	case "deployment":
		body = api.Deployment{Status: r.deploymentStatus}
	case "evaluate", "scale":
		r.remedies, r.times = append(r.remedies, verb), append(r.times, time.Since(r.began))
	}
	answer := httptest.NewRecorder()
	answer.Header().Set("X-Nomad-Index", "1")
	answer.Header().Set("X-Nomad-LastContact", "0")
	err := json.NewEncoder(answer).Encode(body)
	return answer.Result(), err
}

func (r *region) run(t *testing.T, d time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: r}}))
		ctx, cancel := context.WithTimeout(t.Context(), d+time.Second)
		defer cancel()
		r.began = time.Now()
		isCustomer := func(namespace string) bool { return namespace == "acme" }
		(&Reviver{View: r, Nomad: client, IsCustomer: isCustomer, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	})
}

func TestD4_WhatIsRevived(t *testing.T) {
	handWritten := func(r *region) { r.job.Meta = nil }
	failed := func(r *region) { r.deploymentStatus = api.DeploymentStatusFailed }
	scaled := func(r *region) { r.spec.Services = []nomad.Group{{Serves: &nomad.Service{Scaling: &nomad.Scaling{}}}} }
	running := func(r *region) { r.runs = func() bool { return true } }
	type edits = []func(*region)
	for name, tc := range map[string]struct {
		edits edits
		want  []string
	}{
		"a dead app":                     {nil, []string{"evaluate"}},
		"a dead service":                 {edits{handWritten}, []string{"evaluate"}},
		"an app without its standby":     {edits{running, func(r *region) { r.spec.Demand.Tasks = 2 }}, []string{"evaluate"}},
		"an app's failed deployment":     {edits{failed}, []string{"scale"}},
		"a scaled pool's failed wake":    {edits{handWritten, scaled, failed}, []string{"scale"}},
		"an older version's failure":     {edits{failed, func(r *region) { r.job.Version = new(uint64(1)) }}, []string{"evaluate"}},
		"a customer's failed deployment": {edits{handWritten, failed}, nil},
		"an app that runs":               {edits{running}, nil},
		"an app that sleeps":             {edits{func(r *region) { r.spec.Demand.Tasks = 0 }}, nil},
		"Nomad is at work":               {edits{func(r *region) { r.hasEvaluation = true }}, nil},
		"it has just been stopped":       {edits{func(r *region) { r.job.Stop = new(true) }}, nil},
		"its attempts are limited":       {edits{func(r *region) { r.job.TaskGroups[0].ReschedulePolicy.Unlimited = new(false) }}, nil},
		"a batch job":                    {edits{func(r *region) { r.job.Type = new(api.JobTypeBatch) }}, nil},
		"the operator's job":             {edits{func(r *region) { r.job.Namespace = new("default") }}, nil},
	} {
		r := newRegion()
		for _, edit := range tc.edits {
			edit(r)
		}
		r.run(t, 2*lookEvery)
		if !slices.Equal(r.remedies, tc.want) {
			t.Errorf("%s: got %q, want %q", name, r.remedies, tc.want)
		}
	}
}

func TestD4_AMomentWithoutATaskIsLeftToNomad(t *testing.T) {
	r := newRegion()
	r.runs = func() bool { return time.Since(r.began)%(2*lookEvery) == 0 }
	r.run(t, time.Hour)
	if r.calls > 0 {
		t.Errorf("got %d calls", r.calls)
	}
}

func TestD4_AnAppThatAlwaysCrashesIsTriedLessAndLessOften(t *testing.T) {
	r := newRegion()
	r.runs = func() bool { // for a moment after each attempt, and for most of the second hour
		now := time.Since(r.began)
		return slices.Contains(r.times, now-lookEvery) || now > time.Hour && now <= 2*time.Hour
	}
	r.run(t, 2*time.Hour+30*time.Second)
	var seconds []int
	for _, at := range r.times {
		seconds = append(seconds, int(at.Seconds()))
	}
	want := []int{10, 25, 45, 85, 165, 325, 625, 925, 1225, 1525, 1825, 2125, 2425, 2725, 3025, 3325, 7210, 7225}
	if !slices.Equal(seconds, want) {
		t.Errorf("got attempts at %v s, want %v", seconds, want)
	}
}

func TestD4_OnlyDeadAppsCostCalls(t *testing.T) {
	for _, runs := range []bool{true, false} {
		r := newRegion()
		r.jobs, r.runs = 1000, func() bool { return runs }
		r.run(t, 2*lookEvery)
		want := 3 * r.jobs
		if runs {
			want = 0
		}
		if r.calls != want {
			t.Errorf("1000 apps, which run: %v: got %d calls, want %d", runs, r.calls, want)
		}
	}
}
