package dashboard

import (
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// An open page sends its log again with each change, so the log is short.
const (
	logLines     = 100
	logLineBytes = 500
)

// jobLog returns the last lines that the server keeps of all of a job's tasks. It returns none if
// they aren't for the visitor, or none is of the tasks shown: then the job has stopped keeping them.
func (v *visit) jobLog(job string, shown []*joulev1.JobTask) []*joulev1.LogLine {
	lines := v.readLog(&joulev1.ReadLogRequest{Customer: v.Customer, Job: job, Tail: logLines})
	for _, line := range lines {
		if slices.ContainsFunc(shown, func(t *joulev1.JobTask) bool { return t.LeaseId == line.LeaseId }) {
			return lines
		}
	}
	return nil
}

// readLog returns the last stored lines, made fit for a page.
func (v *visit) readLog(req *joulev1.ReadLogRequest) (lines []*joulev1.LogLine) {
	for more := true; more && len(lines) < logLines; {
		r, _ := attempt(v, v.api.ReadLog, req)
		lines, req.Cursor, more = append(lines, r.GetLines()...), r.GetCursor(), r.GetMore()
	}
	lines = lines[max(len(lines)-logLines, 0):]
	for _, line := range lines {
		line.Text = textfile.TerminalLine(line.Text)
		if len(line.Text) > logLineBytes {
			line.Text = strings.ToValidUTF8(line.Text[:logLineBytes], "") + "…"
		}
	}
	return lines
}

type taskLog struct {
	*joulev1.GetTaskLogResponse
	Lease uint64
}

// taskLog returns the end of a task's output, or nil if that isn't for the visitor.
func (v *visit) taskLog(lease uint64) *taskLog {
	log, problem := attempt(v, v.api.GetTaskLog, &joulev1.GetTaskLogRequest{LeaseId: lease})
	if problem != "" {
		log = &joulev1.GetTaskLogResponse{Unavailable: problem}
	}
	if log == nil {
		return nil
	}
	return &taskLog{log, lease}
}
