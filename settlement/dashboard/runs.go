package dashboard

import (
	"context"
	"time"

	"github.com/joulecloud/joule/internal/runjudge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// newestRuns returns nil if the visitor may not see them, or Nomad doesn't answer soon.
func (v *visit) newestRuns() *joulev1.ListRunsResponse {
	ctx, cancel := context.WithTimeout(v.ctx, 2*time.Second)
	defer cancel()
	list, _ := v.runsAPI.ListRuns(ctx, &joulev1.ListRunsRequest{Customer: v.Customer, PageSize: overviewRows})
	return list
}

func runsPage(v *visit) page {
	name := v.Field("name")
	list := call(v, v.runsAPI.ListRuns, &joulev1.ListRunsRequest{Customer: v.Customer, Name: name, PageSize: rowsPerPage, PageToken: number[uint64](v, "before")})
	return page{template: "runs", Title: "Runs", Section: "Jobs", Live: true, data: data{"Runs": list, "Name": name}}
}

// runTone returns the class that colours a run's state.
func runTone(run *joulev1.Run) string {
	severities := map[string]joulev1.Severity{
		joulev1.RunWaiting: joulev1.Severity_SEVERITY_IDLE,
		joulev1.RunRunning: joulev1.Severity_SEVERITY_OK, joulev1.RunSucceeded: joulev1.Severity_SEVERITY_OK,
		joulev1.RunStopped: joulev1.Severity_SEVERITY_WARNING, joulev1.RunFailed: joulev1.Severity_SEVERITY_CRITICAL,
	}
	return tone(severities[run.State])
}

func runFiles(files *joulev1.RunFiles) string { return runjudge.DescribeFiles(files, moment) }
