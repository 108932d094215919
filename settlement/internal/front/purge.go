package front

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/tenants"
)

const (
	// poststopWait is how long a purge waits for poststop tasks. The customer's other changes wait behind it.
	poststopWait  = 30 * time.Second
	poststopEvery = 250 * time.Millisecond
)

// finishBeforePurge stops a job that is to be purged, and waits for its poststop tasks. A Nomad after 1.6 deletes
// the allocations with their job, and a task without an allocation gets no lease. The nomad CLI prints no
// warning of a stop, so tasks that take longer make the purge fail.
func (r *request) finishBeforePurge() error {
	purge, _ := strconv.ParseBool(r.query.Get("purge")) // Nomad refuses what is no boolean
	if !purge || r.query.Get(confirmParameter) == r.id {
		return nil
	}
	task, err := r.unfinishedPoststop()
	if err != nil || task == "" {
		return err
	}
	agent, err := r.readAgent()
	if err != nil || !admission.HasVersion(agent.Version.Version, "1.7.0") {
		return err
	}
	var options api.DeregisterOptions
	options.NoShutdownDelay, _ = strconv.ParseBool(r.query.Get("no_shutdown_delay"))
	write := (&api.WriteOptions{Namespace: r.customer.Namespace}).WithContext(r.in.Context())
	if _, _, err := r.Nomad.Jobs().DeregisterOpts(r.id, &options, write); err != nil {
		return err
	}
	deadline := time.Now().Add(poststopWait)
	for time.Now().Before(deadline) && sleep.For(r.in.Context(), poststopEvery) {
		task, err = r.unfinishedPoststop()
		if err != nil || task == "" {
			return err
		}
	}
	return refuse(http.StatusConflict, "%[1]s is stopped, but not purged: its poststop task %[2]q hasn't ended yet. Purge the job again later, "+
		"or give that task up: nomad operator api -X DELETE '/v1/job/%[1]s?purge=true&%[3]s=%[1]s'", r.id, task, confirmParameter)
}

// unfinishedPoststop names a poststop task of the request's job that runs, or has yet to run; "": there is none.
func (r *request) unfinishedPoststop() (string, error) {
	var job api.Job
	err := r.read("/v1/job/"+url.PathEscape(r.id), nil, &job)
	if tenants.StatusOf(err) == http.StatusNotFound {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	poststop := map[string]string{} // by group
	for _, group := range job.TaskGroups {
		if i := slices.IndexFunc(group.Tasks, isPoststop); i >= 0 {
			poststop[*group.Name] = group.Tasks[i].Name
		}
	}
	if len(poststop) == 0 {
		return "", nil
	}
	var allocs []api.AllocationListStub
	if err := r.readJob("/allocations", &allocs); err != nil {
		return "", err
	}
	for i := range allocs {
		live := allocs[i].ClientStatus == api.AllocClientStatusPending || allocs[i].ClientStatus == api.AllocClientStatusRunning
		if task := poststop[allocs[i].TaskGroup]; live && task != "" {
			return task, nil
		}
	}
	return "", nil
}

func isPoststop(task *api.Task) bool {
	return task.Lifecycle != nil && task.Lifecycle.Hook == api.TaskLifecycleHookPoststop
}
