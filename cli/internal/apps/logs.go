package apps

import (
	"io"
	"math"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/sleep"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func logsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "logs", Usage: "show the logs of an app or a detached run, including tasks on lost hosts", Args: []string{"APP"}, NotFound: hintApps, Run: showLogs,
		Description: "| marks standard output, ! standard error, and * a task's start, end and warnings. JSON has one object on each line.",
		Flags: []cli.Flag{frame.SwitchFlag("follow", "follow new lines until Ctrl-C, or until a run has ended", "f"),
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Usage: "`NUMBER` of recent lines to show, or all (default 100; all with --since)"},
			frame.TextFlag("since", "only lines from the last `TIME`, such as 30m or 2d"), frame.TextFlag("task", "only the task with this `LEASE`"), frame.CustomerFlag()}})
}

// onlyNewLines reports whether the command is to print nothing of what is there already.
func onlyNewLines(in *frame.Invocation) bool {
	return in.CLI.String("tail") == "0" && in.CLI.Bool("follow")
}

func logRequest(in *frame.Invocation) (*joulev1.ReadLogRequest, error) {
	req := &joulev1.ReadLogRequest{Job: in.Arg(0), Tail: 100}
	ms, err := in.DurationFlag("since", time.Second)
	if err != nil {
		return nil, err
	}
	if ms > 0 {
		req.SinceUnixMs, req.Tail = time.Now().UnixMilli()-int64(ms), 0
	}
	if tail := in.CLI.String("tail"); tail == "all" {
		req.Tail = 0
	} else if onlyNewLines(in) {
		req.Tail = 1 // the API has no cursor without a line
	} else if tail != "" {
		n, err := frame.ParseUint("--tail", tail, 1, frame.Uint32Max)
		if err != nil {
			return nil, err
		}
		req.Tail = uint32(n)
	}
	if task := in.CLI.String("task"); task != "" {
		req.LeaseId, err = frame.ParseUint("--task", strings.TrimLeft(task, "Ll"), 1, math.MaxInt64)
	}
	if err != nil {
		return nil, err
	}
	c, err := in.Customer()
	req.Customer = c.GetName()
	return req, err
}

func showLogs(in *frame.Invocation) error {
	req, err := logRequest(in)
	if err != nil {
		return err
	}
	end := runsEnd{in: in, customer: req.Customer, status: statusLine{to: in.Deps.Err}}
	for away, follow := false, in.CLI.Bool("follow"); ; {
		resp, err := frame.Call(in, frame.Client.ReadLog, req)
		switch {
		case follow && in.CLI.Err() != nil:
			return nil
		case follow && frame.ExitCode(err) == frame.ExitUnavailable:
			if !away {
				in.Hint("waiting for a server: %v", err)
			}
		case err != nil:
			return err
		default:
			if err := printLog(in, req, resp); err != nil || !follow && !resp.More {
				return err
			}
			req.Cursor = resp.Cursor
			if follow && end.hasCome(len(resp.Lines) > 0) {
				return nil
			}
		}
		away = err != nil
		if !resp.GetMore() {
			sleep.For(in.CLI.Context, 300*time.Millisecond)
		}
	}
}

// runsEnd finds out when the runs whose log is followed have ended, and shows why one hasn't started.
type runsEnd struct {
	in       *frame.Invocation
	customer string
	status   statusLine

	records    *runRecords
	isApp      bool
	asked      time.Time
	endedSince time.Time // and no line has come since; zero: they haven't ended
}

// lastLinesWait is how long after a run's end its last lines may arrive.
const lastLinesWait = 3 * time.Second

func (e *runsEnd) hasCome(gotLines bool) bool {
	if gotLines {
		e.endedSince = time.Time{}
	}
	if e.isApp || gotLines || time.Since(e.asked) < runsPollTime {
		return false
	}
	e.asked = time.Now()
	runs, err := e.runs()
	if err != nil { // an older server has no records
		e.isApp = frame.ExitCode(err) != frame.ExitUnavailable
		return false
	}
	if len(runs) == 1 && runs[0].State == joulev1.RunWaiting {
		e.status.show(progressOf(runs[0].Name, runs))
	}
	if !allHaveEnded(runs) {
		e.endedSince = time.Time{}
		return false
	}
	if e.endedSince.IsZero() {
		e.endedSince = time.Now()
	}
	if time.Since(e.endedSince) < lastLinesWait {
		return false
	}
	job, _ := frame.Call(e.in, frame.Client.GetJob, &joulev1.GetJobRequest{Customer: e.customer, Job: e.in.Arg(0)}) // a label is no job
	e.isApp = len(job.GetGroups())+len(job.GetJob().GetUrls()) > 0 && len(findRuns(e.in)) == 0                      // it has taken a run's name
	if !e.isApp {
		e.status.show(progressOf(e.in.Arg(0), runs))
	}
	return !e.isApp
}

func (e *runsEnd) runs() (_ []*joulev1.Run, err error) {
	if e.records == nil {
		records, err := dialRuns(e.in)
		if err != nil {
			return nil, err
		}
		e.records = records
	}
	return e.records.current(e.in.Arg(0), false)
}

// isRun reports whether the first argument is the name or label of a run.
func isRun(in *frame.Invocation) bool {
	records, err := dialRuns(in)
	if err != nil {
		return false
	}
	found, _ := records.list(&joulev1.ListRunsRequest{Name: in.Arg(0)}, 1) // an older server has no records
	return len(found.GetRuns()) > 0
}

func printLog(in *frame.Invocation, req *joulev1.ReadLogRequest, resp *joulev1.ReadLogResponse) error {
	if req.Cursor == "" && len(resp.Lines) == 0 && !isRun(in) {
		if _, err := frame.Call(in, frame.Client.GetJob, &joulev1.GetJobRequest{Customer: req.Customer, Job: req.Job}); err != nil {
			return err
		}
		in.Hint("no matching lines. The servers keep the logs of apps, and of other jobs that set log_keep in their config")
	}
	if req.Cursor == "" && onlyNewLines(in) {
		return nil
	}
	return in.Print(func(w io.Writer) error { return render.WriteLogLines(w, resp.Lines, in.JSON) })
}
