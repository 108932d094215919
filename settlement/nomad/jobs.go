package nomad

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

// Job is a job that Nomad hasn't ended, or a service that nobody has stopped, together with its dispatched and periodic runs.
type Job struct {
	Groups        map[string]Allocs
	Periodic      bool
	Parameterized bool
	Dead          bool      // Nomad's word for a service without tasks, such as one that has scaled to zero
	NextRun       time.Time // of a periodic job; zero: none is known
	Failure       string    // why its newest task failed, while none runs
	Capped        string    // why its price cap has refused its newest task, while others run
	RunFailure    string    // why the last finished run of a periodic job failed
	Skipped       int       // the times of a periodic job's schedule without a run, since its last but one run; at most SkippedMax
	RunSince      time.Time // when the run that is in progress was due; zero: there is none
}

// Allocs counts allocations by their state.
type Allocs struct{ Queued, Starting, Running int }

// Total sums the job's groups.
func (j *Job) Total() (sum Allocs) {
	for _, g := range j.Groups {
		sum = Allocs{sum.Queued + g.Queued, sum.Starting + g.Starting, sum.Running + g.Running}
	}
	return sum
}

// detailsMax bounds the jobs for which one call of Jobs makes a request of their own.
const detailsMax = 200

// Jobs returns a namespace's jobs by name.
func (c *Client) Jobs(ctx context.Context, namespace string) (map[string]*Job, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	const filter = `Status != "dead" or (Type == "service" and Stop == false)`
	stubs, _, err := c.api.Jobs().List((&api.QueryOptions{Namespace: namespace, Filter: filter}).WithContext(ctx))
	if err != nil {
		return nil, callError(err, "list jobs")
	}
	jobs, details, opts := map[string]*Job{}, 0, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	for _, s := range stubs {
		if s.Stop || s.JobSummary == nil {
			continue
		}
		if s.Status == "dead" {
			jobs[s.ID] = &Job{Dead: true}
			if hasHadFailures(s) && details < detailsMax {
				details++
				jobs[s.ID].Failure = c.whyDown(s.ID, opts)
			}
			continue
		}
		name := cmp.Or(s.ParentID, s.ID)
		j := cmp.Or(jobs[name], &Job{Groups: map[string]Allocs{}})
		jobs[name] = j
		j.Periodic, j.Parameterized = j.Periodic || s.Periodic, j.Parameterized || s.ParameterizedJob
		tried, running := 0, 0
		for group, n := range s.JobSummary.Summary {
			g := j.Groups[group]
			j.Groups[group] = Allocs{g.Queued + n.Queued, g.Starting + n.Starting, g.Running + n.Running}
			tried, running = tried+n.Starting+n.Failed, running+n.Running
		}
		switch {
		case details == detailsMax:
		case s.Periodic:
			details++
			c.describeRuns(j, s, opts)
		case tried > 0 && running == 0 && j.Failure == "":
			details++
			j.Failure = startcode.Text(c.lastFailure(s.ID, opts))
			if j.Failure == "" && s.Type == api.JobTypeService && j.Total() == (Allocs{}) {
				j.Failure = c.whyDown(s.ID, opts)
			}
		case tried > 0 && running > 0:
			details++
			if why := c.lastFailure(s.ID, opts); AboveCap(why) {
				j.Capped = startcode.Text(why)
			}
		}
	}
	return jobs, nil
}

func hasHadFailures(job *api.JobListStub) bool {
	for _, n := range job.JobSummary.Summary {
		if n.Failed > 0 {
			return true
		}
	}
	return false
}

// whyDown says why a service has no task. It returns "" for one that has scaled to zero, which Nomad's lists don't tell apart.
func (c *Client) whyDown(id string, opts *api.QueryOptions) string {
	job, _, err := c.api.Jobs().Info(id, opts)
	if err != nil || !slices.ContainsFunc(job.TaskGroups, func(g *api.TaskGroup) bool { return valueOr(g.Count, 0) > 0 }) {
		return ""
	}
	return cmp.Or(startcode.Text(c.lastFailure(id, opts)), "its task has ended")
}

// lastFailure returns Nomad's words for the latest failure in a job's newest allocation, or "".
func (c *Client) lastFailure(id string, opts *api.QueryOptions) string {
	allocs, _, err := c.api.Jobs().Allocations(id, false, opts) // newest first
	if err != nil || len(allocs) == 0 {
		return ""
	}
	last := &api.TaskEvent{}
	for _, task := range allocs[0].TaskStates {
		for _, e := range task.Events {
			failed := slices.Contains([]string{api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation, api.TaskArtifactDownloadFailed}, e.Type)
			if (failed || e.Type == api.TaskTerminated && e.ExitCode != 0) && e.Time > last.Time {
				last = e
			}
		}
	}
	if last.Type == api.TaskTerminated && last.Message == "" {
		return fmt.Sprintf("its task ended with exit code %d", last.ExitCode)
	}
	return last.DisplayMessage
}

// Ping checks that Nomad has a leader and lets this client list nodes and jobs. Its error wraps
// ErrForbidden or ErrUnreachable.
func (c *Client) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := (&api.QueryOptions{Namespace: api.AllNamespacesNamespace, PerPage: 1}).WithContext(ctx)
	if _, _, err := c.api.Nodes().List(opts); err != nil {
		return callError(err, "list nodes")
	}
	_, _, err := c.api.Jobs().List(opts)
	return callError(err, "list jobs")
}
