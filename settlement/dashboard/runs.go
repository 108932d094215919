package dashboard

import (
	"net/http"
	"slices"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	runsPerCall = 1000 // the API's maximum
	// runsReadMax bounds the work of a live page. A sweep's progress needs all its runs, so the page reads more than it shows.
	runsReadMax = 3000
)

var runStates = []string{joulev1.RunWaiting, joulev1.RunRunning, joulev1.RunSucceeded, joulev1.RunFailed, joulev1.RunStopped}

// runRow is a row of the list: one run, or the sweep of all runs with a label.
type runRow struct {
	*joulev1.Run // of a sweep, the newest

	IsSweep      bool
	States       map[string]int // how many runs are in each
	Total, Ended int
	TotalNusd    int64
}

// runRows makes the rows of runs that are listed newest first. As for `joule wait`, only the newest run of a name
// counts towards its sweep's progress. The earlier ones count towards its cost.
func runRows(runs []*joulev1.Run, joinSweeps bool) (rows []*runRow) {
	sweeps, counted := map[string]*runRow{}, map[string]bool{}
	for _, run := range runs {
		row := sweeps[run.Label]
		if row == nil {
			row = &runRow{Run: run, IsSweep: joinSweeps && run.Label != "", States: map[string]int{}}
			rows = append(rows, row)
		}
		row.TotalNusd += run.ChargedNusd
		if row.IsSweep && counted[run.Name] {
			continue
		}
		if row.IsSweep {
			sweeps[run.Label] = row
			counted[run.Name] = true
		}
		row.States[run.State]++
		row.Total++
		if run.HasEnded() {
			row.Ended++
		}
	}
	return rows
}

// readRuns returns the newest runs from a page token on, and the token of those that it has left out.
func (v *visit) readRuns(name string, token uint64) (runs []*joulev1.Run, next uint64) {
	for {
		list := call(v, v.runsAPI.ListRuns, &joulev1.ListRunsRequest{Customer: v.Customer, Name: name, PageSize: runsPerCall, PageToken: token})
		runs = append(runs, list.Runs...)
		token = list.NextPageToken
		if token == 0 || len(runs) >= runsReadMax {
			return runs, token
		}
	}
}

// runsPage lists all runs, or those of a label or name.
func runsPage(v *visit) page {
	name, state := v.Field("name"), v.Field("state")
	if state != "" && !slices.Contains(runStates, state) {
		v.fail(connect.CodeInvalidArgument, "state: want waiting, running, succeeded, failed or stopped, got %.40q", state)
	}
	before, skip := number[uint64](v, "before"), int(number[uint32](v, "skip"))
	runs, next := v.readRuns(name, before)
	if len(runs) == 1 && runs[0].Name == name && state == "" {
		return page{instead: http.RedirectHandler(runURL(v.Customer, runs[0]), http.StatusSeeOther)}
	}
	rows := runRows(runs, name == "")
	if state != "" {
		rows = slices.DeleteFunc(rows, func(row *runRow) bool { return row.States[state] == 0 })
	}
	rows = rows[min(skip, len(rows)):]
	earlier := ""
	if len(rows) > rowsPerPage {
		earlier = v.Here("skip", skip+rowsPerPage)
	} else if next != 0 {
		earlier = v.Here("skip", 0, "before", next)
	}
	var sweep *runRow
	if name != "" && len(runs) > 0 && runs[0].Label == name {
		sweep = runRows(runs, true)[0]
	}
	return page{template: "runs", Title: "Runs", Section: "Runs", Live: true, data: data{
		"Name": name, "State": state, "Sweep": sweep, "Rows": firstRows(rows, rowsPerPage), "Earlier": earlier,
		"Read": len(runs), "IsPart": before != 0 || next != 0, "Problem": v.takeOutage(),
	}}
}

// runTone returns the class that colours a run's state.
func runTone(state string) string {
	severities := map[string]joulev1.Severity{
		joulev1.RunWaiting: joulev1.Severity_SEVERITY_IDLE,
		joulev1.RunRunning: joulev1.Severity_SEVERITY_OK, joulev1.RunSucceeded: joulev1.Severity_SEVERITY_OK,
		joulev1.RunStopped: joulev1.Severity_SEVERITY_WARNING, joulev1.RunFailed: joulev1.Severity_SEVERITY_CRITICAL,
	}
	return tone(severities[state])
}
