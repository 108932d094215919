package nomad

import (
	"cmp"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

// lastRunFailure says why the last finished run of a periodic job failed; "" if it succeeded or is unknown.
// Nomad forgets finished runs after some hours.
func (c *Client) lastRunFailure(id string, opts *api.QueryOptions) string {
	query := *opts
	query.Prefix = id + "/periodic-"
	runs, _, err := c.api.Jobs().List(&query)
	if err != nil {
		return ""
	}
	var last *api.JobListStub
	for _, run := range runs {
		finished := run.ParentID == id && run.Status == "dead" && run.JobSummary != nil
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
