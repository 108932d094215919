package overview

import (
	"context"
	"errors"
	"fmt"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/textfile"
)

const (
	logLines = 100
	logBytes = 16 << 10
)

type logKey struct{ alloc, task, stream string }

// TaskLog returns the end of a task's output, or why there is none.
func (o *Overview) TaskLog(ctx context.Context, id ledger.LeaseID) (*joulev1.GetTaskLogResponse, error) {
	var le ledger.Lease
	var c ledger.Customer
	var forgotten bool
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		le, _ = l.Lease(id)
		forgotten = l.Forgotten(id)
		if le.ID == 0 && !forgotten {
			return &ledger.Error{Code: ledger.CodeNotFound, Msg: fmt.Sprintf("lease L%d does not exist", id)}
		}
		c, _ = l.CustomerByID(le.Customer)
		return nil
	}); err != nil {
		return nil, err
	}
	if forgotten {
		return &joulev1.GetTaskLogResponse{Unavailable: "The task ended weeks ago, and its output is no longer kept."}, nil
	}
	if kept := o.keptLog(c.Name, &le); kept.Stdout+kept.Stderr != "" {
		return kept, nil
	}
	if o.isSilent(le.Host) {
		return &joulev1.GetTaskLogResponse{Unavailable: "The output is on the task's host, which is offline."}, nil
	}
	ask := func(stream string) future[[]byte] {
		return askNomad(o, &o.logs, logKey{le.Alloc, le.Task, stream}, func(n Nomad, ctx context.Context) ([]byte, error) {
			return n.LogTail(ctx, c.Namespace, le.Alloc, le.Task, stream, logBytes)
		})
	}
	askedOut, askedErr := ask("stdout"), ask("stderr")
	stdout, outErr := askedOut(ctx)
	stderr, errErr := askedErr(ctx)
	out := &joulev1.GetTaskLogResponse{}
	switch err := errors.Join(outErr, errErr); {
	case err == nil:
		out.Stdout, out.Stderr = lastLines(stdout), lastLines(stderr)
	case errors.Is(err, nomad.ErrForbidden):
		out.Unavailable = "The servers may not read tasks' output: their Nomad policy lacks the capability read-logs."
	case errors.Is(err, nomad.ErrNoAllocation) && le.Reason == ledger.CloseNone:
		out.Unavailable = "The task has no output yet."
	case errors.Is(err, nomad.ErrNoAllocation):
		out.Unavailable = "The task has ended, and its host no longer keeps the output."
	default:
		out.Unavailable = "The output can't be read from the task's host now."
	}
	return out, nil
}

// keptLog returns the end of what this server keeps of a task's output.
func (o *Overview) keptLog(customer string, le *ledger.Lease) *joulev1.GetTaskLogResponse {
	req, streams := &joulev1.ReadLogRequest{Customer: customer, Job: le.Job, LeaseId: uint64(le.ID), Tail: 2 * logLines}, map[string][]byte{}
	for more := o.src.TaskLogs != nil; more; {
		page, _ := o.src.TaskLogs.Read(req) // Nomad is asked instead
		for _, line := range page.GetLines() {
			streams[line.Stream] = append(streams[line.Stream], line.Text+"\n"...)
		}
		req.Cursor, more = page.GetCursor(), page.GetMore()
	}
	return &joulev1.GetTaskLogResponse{Stdout: lastLines(streams["stdout"]), Stderr: lastLines(streams["stderr"])}
}

// lastLines turns the tail of a log into printable text within logLines and logBytes.
func lastLines(tail []byte) string {
	lines := strings.SplitAfter(string(tail), "\n")
	if lines[len(lines)-1] == "" {
		lines = lines[:len(lines)-1]
	}
	if len(tail) >= logBytes && len(lines) > 1 {
		lines = lines[1:] // its beginning is cut off
	}
	var b strings.Builder
	for _, line := range lines[max(len(lines)-logLines, 0):] {
		b.WriteString(textfile.TerminalLine(line))
	}
	return strings.ToValidUTF8(b.String()[max(b.Len()-logBytes, 0):], "")
}
