package dashboard

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// findRun returns the run with the query's name and ID, and whether it is the newest of that name. Without an ID,
// it returns the newest.
func (v *visit) findRun() (_ *joulev1.Run, isNewest bool) {
	name, id := v.r.Form.Get("name"), v.r.Form.Get("id")
	req := &joulev1.ListRunsRequest{Customer: v.Customer, Name: name, WithJob: true}
	for {
		list := call(v, v.runsAPI.ListRuns, req)
		// If no run has the name, the API takes it for a label.
		runs := slices.DeleteFunc(list.Runs, func(run *joulev1.Run) bool { return run.Name != name })
		for i, run := range runs {
			if id == "" || run.Id == id {
				return run, i == 0 && req.PageToken == 0
			}
		}
		if len(runs) == 0 || list.NextPageToken == 0 {
			v.fail(connect.CodeNotFound, "there is no such run")
			return &joulev1.Run{}, false
		}
		req.PageToken = list.NextPageToken
	}
}

func runPage(v *visit) page {
	run, isNewest := v.findRun()
	lines, oneTask := v.runLog(run, isNewest)
	mayChange := isNewest && v.Is("customer") && v.cfg.Apps != nil
	return page{template: "run", Title: run.Name, Section: "Runs", Live: true, data: data{
		"Run": run, "IsNewest": isNewest, "Results": resultsOf(run), "Lines": lines, "Log": oneTask,
		"MayStop": mayChange && !run.HasEnded(), "MayRetry": mayChange && canRetry(run),
	}}
}

func canRetry(run *joulev1.Run) bool {
	return run.State == joulev1.RunFailed || run.State == joulev1.RunStopped
}

// changeRun stops or retries a run. The address has the run's ID, so an old page can't change a later run of its name.
func changeRun(v *visit) {
	if !v.Is("customer") {
		v.fail(connect.CodePermissionDenied, "only the customer can stop or retry its runs here")
	}
	do := v.choice("stop", "retry")
	run, isNewest := v.findRun()
	target := v.appTarget()
	switch {
	case v.err != nil:
	case v.cfg.Apps == nil:
		v.fail(connect.CodeUnimplemented, "this server can't change runs")
	case !isNewest:
		v.fail(connect.CodeFailedPrecondition, "a later run has this name now")
	case do == "stop" && run.HasEnded():
		v.fail(connect.CodeFailedPrecondition, "this run has ended already")
	case do == "stop":
		v.err = v.cfg.Apps.StopRun(v.ctx, target, run)
	case !canRetry(run):
		v.fail(connect.CodeFailedPrecondition, "only a failed or stopped run can be retried")
	default:
		v.err = v.cfg.Apps.RetryRun(v.ctx, target, run)
	}
}

// runLog returns the stored lines of a run's attempts, or else what the host of its last attempt has.
func (v *visit) runLog(run *joulev1.Run, isNewest bool) ([]*joulev1.LogLine, *taskLog) {
	var leases []uint64
	for _, a := range run.Attempts {
		if a.LeaseId != 0 {
			leases = append(leases, a.LeaseId)
		}
	}
	if len(leases) == 0 {
		return nil, nil
	}
	last := leases[len(leases)-1]
	req := &joulev1.ReadLogRequest{Customer: v.Customer, Job: run.Name, Tail: logLines}
	if !isNewest { // all runs of a name share a log, whose end belongs to the newest
		req.LeaseId = last
	}
	lines := slices.DeleteFunc(v.readLog(req), func(line *joulev1.LogLine) bool { return !slices.Contains(leases, line.LeaseId) })
	if len(lines) == 0 {
		return nil, v.taskLog(last)
	}
	return lines, nil
}

// results says where a run saves its files.
type results struct {
	Out, Checkpoint string // s3:// URLs
	Volumes         []volume.Mount
}

// resultsOf reads only the job's metadata, because the rest has the values of its variables.
func resultsOf(run *joulev1.Run) results {
	var job struct{ Meta map[string]string }
	_ = json.Unmarshal([]byte(run.NomadJob), &job)         // a record without its job names no place
	mounts, _ := volume.ParseMounts(job.Meta[volume.Meta]) // admission has checked them
	return results{
		Out: job.Meta[bucket.AreaMeta+bucket.Out], Checkpoint: job.Meta[bucket.AreaMeta+bucket.Checkpoint],
		Volumes: slices.DeleteFunc(mounts, func(m volume.Mount) bool { return !m.IsSaved() }),
	}
}

func runFiles(files *joulev1.RunFiles) string { return runjudge.DescribeFiles(files, moment) }

// commandLine quotes the words whose ends would be unclear.
func commandLine(command []string) string {
	words := slices.Clone(command)
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\n\"'") {
			words[i] = strconv.Quote(word)
		}
	}
	return strings.Join(words, " ")
}
