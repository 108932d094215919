package nomad

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

// SkippedMax is where the count of a job's skipped runs ends.
const SkippedMax = 100

// launchDelay is how long after its time a run may appear.
const launchDelay = 5 * time.Second

// RunTime returns when a run of a periodic job was due, which Nomad puts into its ID. It is zero for another job.
func RunTime(id string) time.Time {
	_, launch, found := strings.CutLast(id, "/periodic-")
	if !found {
		return time.Time{}
	}
	seconds, err := strconv.ParseInt(launch, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(seconds, 0).UTC()
}

// describeRuns adds what is known of a periodic job's runs. Nomad forgets finished runs after some hours.
func (c *Client) describeRuns(j *Job, parent *api.JobListStub, opts *api.QueryOptions) {
	next := c.schedule(parent.ID, opts)
	j.NextRun = next(time.Now())
	query := *opts
	query.Prefix = parent.ID + "/periodic-"
	runs, _, err := c.api.Jobs().List(&query) // in the order of their IDs, and so of their times
	runs = slices.DeleteFunc(runs, func(run *api.JobListStub) bool { return run.ParentID != parent.ID || RunTime(run.ID).IsZero() })
	if err != nil || len(runs) == 0 {
		return
	}
	j.RunFailure = c.lastRunFailure(runs, opts)

	last := runs[len(runs)-1]
	since := RunTime(runs[max(len(runs)-2, 0)].ID)
	if submitted := time.Unix(0, parent.SubmitTime); submitted.After(since) { // it may have had another schedule, or been stopped
		since = submitted
	}
	if last.Status != "dead" && !last.Stop {
		j.RunSince = RunTime(last.ID)
		since = slices.MinFunc([]time.Time{since, j.RunSince}, time.Time.Compare)
	}
	for due := next(since); !due.IsZero() && time.Since(due) > launchDelay && j.Skipped < SkippedMax; due = next(due) {
		if !due.Equal(RunTime(last.ID)) {
			j.Skipped++
		}
	}
}

// schedule returns a function for a periodic job's next time after another. That is zero if it can't be told.
func (c *Client) schedule(id string, opts *api.QueryOptions) func(after time.Time) time.Time {
	never := func(time.Time) time.Time { return time.Time{} }
	j, _, err := c.api.Jobs().Info(id, opts)
	if err != nil || j.Periodic == nil {
		return never
	}
	j.Periodic.Canonicalize()
	zone, err := j.Periodic.GetLocation()
	if err != nil || !*j.Periodic.Enabled {
		return never
	}
	return func(after time.Time) time.Time {
		next, _ := j.Periodic.Next(after.In(zone)) // Nomad has accepted the schedule
		return next
	}
}

// lastRunFailure says why the last finished run failed; "" if it succeeded or is unknown.
func (c *Client) lastRunFailure(runs []*api.JobListStub, opts *api.QueryOptions) string {
	var last *api.JobListStub
	for _, run := range runs {
		finished := run.Status == "dead" && run.JobSummary != nil
		if finished && (last == nil || run.SubmitTime > last.SubmitTime) {
			last = run
		}
	}
	if last == nil {
		return ""
	}
	for _, n := range last.JobSummary.Summary {
		if n.Complete > 0 && n.Failed+n.Lost > 0 { // it may have succeeded on another try
			continue
		}
		if n.Lost > 0 && n.Failed == 0 {
			return "its host was lost"
		}
		if n.Failed > 0 {
			return cmp.Or(startcode.Text(c.lastFailure(last.ID, opts)), "its task failed")
		}
	}
	return ""
}
