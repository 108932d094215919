package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/refusal"
)

// failuresMax is how often new tasks may fail before the version is given up. Nomad would wait for
// its deadline. A single failure may be the host's. A host that can't start a task counts once.
const failuresMax = 2

// elsewhereWait is how long the servers and Nomad get to try a task that couldn't start on another host.
const elsewhereWait = 15 * time.Second

// rollout judges a registered job by Nomad's deployments and allocations.
type rollout struct {
	client     *Client
	job        *api.Job
	registered api.JobRegisterResponse
	say        func(string)

	told       map[string]bool // events
	progressed time.Time       // at the last of them
	failures   int
	finding    string // a colon, then what a task last did instead of passing its check
	cause      string // of the last failure

	healthy   int       // tasks of its deployment
	healthyAt time.Time // when that number last changed

	cantStart map[string]time.Time // when a task first failed to start, by node
	started   map[string]bool      // nodes with a new task that hasn't failed
}

// look reports whether the rollout has succeeded.
func (r *rollout) look(ctx context.Context) (done bool, err error) {
	var (
		eval        api.Evaluation
		current     *api.Job
		deployments []*api.Deployment
		allocs      []*api.AllocationListStub
	)
	get := func(path string, out any) {
		if err == nil {
			err = r.client.get(ctx, path, out)
		}
	}
	// In this order, a finished evaluation has its deployment, and a reverted job its failed one.
	path := "/v1/job/" + *r.job.ID
	get("/v1/evaluation/"+r.registered.EvalID, &eval)
	get(path, &current)
	get(path+"/deployments", &deployments)
	get(path+"/allocations", &allocs)
	if err != nil {
		return false, err
	}
	deployments = slices.DeleteFunc(deployments, func(d *api.Deployment) bool {
		return d.JobSpecModifyIndex < r.registered.JobModifyIndex || d.Status == api.DeploymentStatusCancelled
	})
	slices.SortFunc(deployments, func(a, b *api.Deployment) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	r.tell(allocs)
	status := api.DeploymentStatusPending
	if len(deployments) > 0 {
		status = r.statusOf(deployments[0])
	} else if eval.Status == api.EvalStatusComplete && !slices.ContainsFunc(allocs, isPending) { // no task had to change
		status = api.DeploymentStatusSuccessful
	}
	return r.judge(status, current)
}

// statusOf returns a deployment's status. Nomad's own deadline must lie above the drain time, so this fails a
// deployment sooner: once a task is unhealthy, and none has become healthy within the start limit.
func (r *rollout) statusOf(d *api.Deployment) string {
	const leastLimit = 20 * time.Second // leaves time to replace a task that its host has failed
	s := specOf(r.job)
	group := cmp.Or(d.TaskGroups[s.Name], &api.DeploymentState{})
	if r.healthyAt.IsZero() || group.HealthyAllocs != r.healthy {
		r.healthy, r.healthyAt = group.HealthyAllocs, time.Now()
	}
	if d.Status == api.DeploymentStatusRunning && group.UnhealthyAllocs > 0 && time.Since(r.healthyAt) > max(s.StartLimit, leastLimit) {
		return api.DeploymentStatusFailed
	}
	return d.Status
}

func isPending(a *api.AllocationListStub) bool {
	return a.DesiredStatus == api.AllocDesiredStatusRun && a.ClientStatus == api.AllocClientStatusPending
}

func (r *rollout) judge(status string, current *api.Job) (done bool, _ error) {
	s := specOf(r.job)
	switch {
	case status != api.DeploymentStatusFailed && !sameSettings(current, r.job):
		return false, failure(refusal.ExitConflict, "somebody else has deployed or stopped %s meanwhile", s.Name)
	case status == api.DeploymentStatusSuccessful:
		return true, nil
	case r.failures >= failuresMax, r.cantStartAnywhere(), status == api.DeploymentStatusFailed && r.cause != "":
		return false, BadVersion(r.cause)
	case status != api.DeploymentStatusFailed && time.Since(r.progressed) < s.StartLimit+time.Minute:
		return false, nil
	case !s.Serves():
		return false, BadVersion(fmt.Sprintf("its tasks didn't start within %v (--start-limit)", s.StartLimit))
	case s.Health != "":
		return false, BadVersion(fmt.Sprintf("%s didn't return 200 on port %d within %v%s (--health, --port, --start-limit)", s.Health, s.Port, s.StartLimit, r.finding))
	}
	return false, BadVersion(fmt.Sprintf("nothing listened on port %d within %v%s (--port, --start-limit)", s.Port, s.StartLimit, r.finding))
}

// tell passes on the news of the rollout's tasks, and counts their failures.
func (r *rollout) tell(allocs []*api.AllocationListStub) {
	s := specOf(r.job)
	clear(r.started)
	for _, a := range allocs {
		if a.CreateIndex < r.registered.JobModifyIndex || a.DesiredStatus != api.AllocDesiredStatusRun {
			continue
		}
		if a.ClientStatus != api.AllocClientStatusFailed {
			r.started[a.NodeID] = true
		}
		for _, state := range a.TaskStates {
			for _, e := range state.Events {
				text, failed := describe(e, s)
				if key := fmt.Sprint(a.ID, e.Time); text != "" && !r.told[key] {
					r.told[key], r.progressed = true, time.Now()
					r.say(a.NodeName + ": " + text)
					if hostapi.EventCode(e.Details[hostapi.EventCodeKey]) == hostapi.EventCheckFailed {
						r.finding = ": " + strings.TrimPrefix(text, hostapi.EventCheckFailed.Text(""))
					}
					if failed {
						r.count(a, e, text)
					}
				}
			}
		}
	}
}

// count adds a failure. Repeated failures to start on one host say nothing more about the version,
// and neither does the fault of a host or card. The start limit bounds those.
func (r *rollout) count(a *api.AllocationListStub, e *api.TaskEvent, cause string) {
	r.cause = cause
	if startcode.Of(cmp.Or(e.Message, e.DisplayMessage)).Fault().SparesJob() {
		return
	}
	if e.Type == api.TaskTerminated || nomad.EndedUnready(e.DisplayMessage) {
		r.failures++
	} else if _, known := r.cantStart[a.NodeID]; !known {
		r.cantStart[a.NodeID] = time.Now()
	}
}

// cantStartAnywhere reports whether hosts fail to start the version, and none has a task that is on its way.
func (r *rollout) cantStartAnywhere() bool {
	for node := range r.started {
		if _, failed := r.cantStart[node]; !failed {
			return false
		}
	}
	for _, since := range r.cantStart {
		if len(r.cantStart) >= failuresMax || time.Since(since) > elsewhereWait {
			return true
		}
	}
	return false
}

// awaited says what a running task still has to do, since a wrong port otherwise shows only at the start limit.
func (s *Spec) awaited() string {
	if s.Env[jobspec.FunctionVariable]+s.Env[jobspec.FunctionPathVariable] != "" { // its worker says what it is doing
		return ""
	}
	what := fmt.Sprintf("nothing listens on port %d yet (--port)", s.Port)
	if s.Health != "" {
		what = fmt.Sprintf("%s doesn't return 200 on port %d yet (--health, --port)", s.Health, s.Port)
	}
	return fmt.Sprintf("it runs, but %s; it has %v to become ready, and `joule logs %s` shows its output", what, s.StartLimit, s.Name)
}

// describe words an event; "" for one that isn't worth telling.
func describe(e *api.TaskEvent, s *Spec) (text string, failed bool) {
	text, _, _ = strings.Cut(ShortImage(startcode.Text(e.DisplayMessage)), "; its log: nomad ") // which an app's token may not read
	switch e.Type {
	case api.TaskReceived:
		return "a task starts", false
	case api.TaskDriverMessage:
		switch hostapi.EventCode(e.Details[hostapi.EventCodeKey]) {
		case hostapi.EventNotReady:
			return s.awaited(), false
		case hostapi.EventNotice, hostapi.EventCheckFailed, hostapi.EventModel, hostapi.EventDownload, "": // hosts of release 0.3 send no codes
			return text, false
		}
	case api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation:
		return text, true
	case api.TaskTerminated:
		if e.Details["oom_killed"] == "true" {
			return "the program used more than --memory allows", true
		}
		return cmp.Or(startcode.Text(e.Message), fmt.Sprint("the program ended with exit code ", e.ExitCode)), true
	}
	return "", false
}
