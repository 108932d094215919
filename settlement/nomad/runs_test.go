package nomad

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

// handlerTransport answers without a network, which virtual time needs.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	h(recorder, r)
	return recorder.Result(), nil
}

func TestSkippedRunsAreCounted(t *testing.T) {
	// An hourly job, half an hour after a full hour. Times are hours before that full hour.
	for name, c := range map[string]struct {
		submitted int
		runs      []int
		last      string
		want      int
	}{
		"all ran":                     {9, []int{2, 1, 0}, "dead", 0},
		"a run is in progress":        {9, []int{1, 0}, "running", 0},
		"it hangs":                    {9, []int{4, 3}, "running", 3},
		"it hangs across a new job":   {1, []int{4, 3}, "running", 3},
		"it waits for a host":         {9, []int{2}, "pending", 2},
		"it has just ended":           {9, []int{3, 2}, "dead", 2},
		"the run before took long":    {9, []int{3, 0}, "dead", 2},
		"the job was stopped":         {0, []int{8, 7}, "dead", 0},
		"Nomad has forgotten its run": {9, nil, "", 0},
		"it has hung for weeks":       {900, []int{800}, "running", SkippedMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			hour := time.Now()
			time.Sleep(30 * time.Minute)
			ago := func(hours int) time.Time { return hour.Add(-time.Duration(hours) * time.Hour) }
			var runs []*api.JobListStub
			for _, hours := range c.runs {
				runs = append(runs, &api.JobListStub{ID: fmt.Sprint("report/periodic-", ago(hours).Unix()), ParentID: "report", Status: "dead"})
			}
			if len(runs) > 0 {
				runs[len(runs)-1].Status = c.last
			}
			answers := map[string]any{"/v1/jobs": runs, "/v1/job/report": api.Job{Periodic: &api.PeriodicConfig{Spec: new("@hourly"), SpecType: new("cron")}}}
			nomad := handlerTransport(func(w http.ResponseWriter, r *http.Request) {
				testkit.NoError(t, json.NewEncoder(w).Encode(answers[r.URL.Path]))
			})
			client := &Client{api: testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.test", HttpClient: &http.Client{Transport: nomad}}))}
			var j Job
			client.describeRuns(&j, &api.JobListStub{ID: "report", SubmitTime: ago(c.submitted).UnixNano()}, &api.QueryOptions{})
			if inProgress := c.last == "running" || c.last == "pending"; j.Skipped != c.want || j.RunSince.IsZero() == inProgress {
				t.Errorf("%s: got %d skipped runs and a run since %v, want %d", name, j.Skipped, j.RunSince, c.want)
			}
		})
	}
}
