package command

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) logs() *cli.Command {
	return b.command(leaf{name: "logs", usage: "show the output of all tasks of an app, also of those whose host is gone", args: []string{"APP"}, notFound: hintApps, run: showLogs,
		description: "| marks standard output, ! standard error, and * a task's start and end. JSON has one object on each line.",
		flags: []cli.Flag{switchFlag("follow", "wait for new lines until Ctrl-C", "f"),
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Usage: "begin this `NUMBER` of lines before the end, or all; default 100, with --since all"},
			textFlag("since", "only lines of the last `TIME`, such as 30m or 2d"), textFlag("task", "only the task with this `LEASE`"), customerFlag()}})
}

// sinceMs reads --since, which may be in days too: logs are kept for 30.
func (in *invocation) sinceMs() (uint64, error) {
	if number, inDays := strings.CutSuffix(in.c.String("since"), "d"); inDays {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil && days > 0 {
			return days * 24 * uint64(time.Hour/time.Millisecond), nil
		}
	}
	return in.durationFlag("since", time.Second)
}

// onlyNewLines reports whether the command is to print nothing of what is there already.
func (in *invocation) onlyNewLines() bool { return in.c.String("tail") == "0" && in.c.Bool("follow") }

func (in *invocation) logRequest() (*joulev1.ReadLogRequest, error) {
	req := &joulev1.ReadLogRequest{Job: in.arg(0), Tail: 100}
	ms, err := in.sinceMs()
	if err != nil {
		return nil, err
	}
	if ms > 0 {
		req.SinceUnixMs, req.Tail = time.Now().UnixMilli()-int64(ms), 0
	}
	if tail := in.c.String("tail"); tail == "all" {
		req.Tail = 0
	} else if in.onlyNewLines() {
		req.Tail = 1 // the API has no cursor without a line
	} else if tail != "" {
		n, err := parseUint("--tail", tail, 1, uint32Max)
		if err != nil {
			return nil, err
		}
		req.Tail = uint32(n)
	}
	if task := in.c.String("task"); task != "" {
		req.LeaseId, err = parseUint("--task", strings.TrimLeft(task, "Ll"), 1, math.MaxInt64)
	}
	if err != nil {
		return nil, err
	}
	c, err := in.customer()
	req.Customer = c.GetName()
	return req, err
}

func showLogs(in *invocation) error {
	req, err := in.logRequest()
	if err != nil {
		return err
	}
	for away, follow := false, in.c.Bool("follow"); ; {
		resp, err := call(in, Client.ReadLog, req)
		switch {
		case follow && in.c.Err() != nil:
			return nil
		case follow && ExitCode(err) == exitUnavailable:
			if !away {
				in.hint("waiting for a server: %v", err)
			}
		case err != nil:
			return err
		default:
			if err := in.printLog(req, resp); err != nil || !follow && !resp.More {
				return err
			}
			req.Cursor = resp.Cursor
		}
		away = err != nil
		if !resp.GetMore() {
			in.sleep(300 * time.Millisecond)
		}
	}
}

func (in *invocation) printLog(req *joulev1.ReadLogRequest, resp *joulev1.ReadLogResponse) error {
	if req.Cursor == "" && len(resp.Lines) == 0 {
		if _, err := call(in, Client.GetJob, &joulev1.GetJobRequest{Customer: req.Customer, Job: req.Job}); err != nil {
			return err
		}
		in.hint("there are no such lines. The servers keep the output of apps, and of other jobs that have log_keep in their config")
	}
	if req.Cursor == "" && in.onlyNewLines() {
		return nil
	}
	return in.print(func(w io.Writer) error { return writeLogLines(w, resp.Lines, in.json) })
}

// sleep waits, and reports false if the command was interrupted.
func (in *invocation) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-in.c.Done():
		return false
	}
}

var (
	streamMarks = map[string]string{"stdout": "|", "stderr": "!", "joule": "*"}
	colours     = regexp.MustCompile("\x1b\\[[0-9;]*m")
)

// writeLogLines drops colours and escapes other control characters: the text comes from a stranger's machine.
func writeLogLines(w io.Writer, lines []*joulev1.LogLine, asJSON bool) (err error) {
	for _, line := range lines {
		if asJSON {
			if err := json.NewEncoder(w).Encode(message{line, units(0)}); err != nil {
				return err
			}
			continue
		}
		from := fmt.Sprint(moment(line.UnixMs), " ", leaseName(line.LeaseId), " ", output.Clean(line.Host))
		if line.AfterGap {
			_, _ = fmt.Fprintln(w, from, "* lines were left out here")
		}
		_, err = fmt.Fprintln(w, from, streamMarks[line.Stream], output.Clean(strings.ReplaceAll(colours.ReplaceAllString(line.Text, ""), "\t", "    ")))
	}
	return err
}
