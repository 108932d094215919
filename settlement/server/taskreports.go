package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/tasklog"
)

const (
	reportBytesPerSecond = 1 << 20          // of one host: logs share a disk with Raft
	readingTTL           = 25 * time.Second // hosts send one every 10 s
	lastLinesFor         = 15 * time.Minute // after a lease's end
	labelLogBytes        = 64 << 20         // of all runs with one label
)

// taskReports has the latest readings of tasks, and how much each host has sent in this second.
type taskReports struct {
	mu       sync.Mutex
	second   int64
	sent     map[ledger.HostID]int
	readings map[ledger.LeaseID]timedReading
	swept    time.Time
}

type timedReading struct {
	*joulev1.TaskReading
	at time.Time
}

func (t *taskReports) admit(host ledger.HostID, bytes int, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sent == nil || t.second != now.Unix() {
		t.second, t.sent = now.Unix(), map[ledger.HostID]int{}
	}
	t.sent[host] += bytes
	return t.sent[host] <= reportBytesPerSecond
}

func (t *taskReports) keep(lease ledger.LeaseID, r *joulev1.TaskReading, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.readings == nil {
		t.readings = map[ledger.LeaseID]timedReading{}
	}
	if now.Sub(t.swept) > readingTTL {
		maps.DeleteFunc(t.readings, func(_ ledger.LeaseID, r timedReading) bool { return now.Sub(r.at) > readingTTL })
		t.swept = now
	}
	t.readings[lease] = timedReading{r, now}
}

func (t *taskReports) reading(lease ledger.LeaseID) *joulev1.TaskReading {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.readings[lease]; time.Since(r.at) <= readingTTL {
		return r.TaskReading
	}
	return nil
}

// ReportTasks implements TaskServiceHandler. It needs no leader.
func (s *Server) ReportTasks(ctx context.Context, r *joulev1.ReportTasksRequest) (*joulev1.ReportTasksResponse, error) {
	host, err := s.authenticate(node.WithConsistency(ctx, node.Stale), "ReportTasks", r.Auth, fmt.Sprintf("%x", sha256.Sum256(r.Reports)))
	if err != nil {
		return nil, err
	}
	if !s.taskReports.admit(host.ID, len(r.Reports), time.Now()) {
		return nil, overloaded(time.Second, "host %q sends more than %d bytes of output a second", host.Name, reportBytesPerSecond)
	}
	var reports joulev1.TaskReports
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(r.Reports, &reports); err != nil {
		return nil, invalid("reports: %v", err)
	}
	for _, report := range reports.Tasks {
		if err := s.takeReport(ctx, &host, report); err != nil {
			return nil, err
		}
	}
	return &joulev1.ReportTasksResponse{}, nil
}

// takeReport ignores a lease that the host may not report on. An error would hold up its other tasks.
func (s *Server) takeReport(ctx context.Context, host *ledger.Host, r *joulev1.TaskReport) error {
	var lease ledger.Lease
	var customer string
	find := func(l *ledger.Ledger) error {
		lease, _ = l.Lease(ledger.LeaseID(r.LeaseId))
		if lease.ID != 0 {
			customer = names{l}.customer(lease.Customer)
		}
		return nil
	}
	err := s.node.Read(node.WithConsistency(ctx, node.Stale), find)
	if lease.ID == 0 { // this server may be behind
		err = s.node.Read(ctx, find)
	}
	now := s.now()
	if err != nil || lease.Host != host.ID || lease.Reason != ledger.CloseNone && now.Sub(time.UnixMilli(int64(lease.Closed))) > lastLinesFor {
		return err
	}
	if r.Reading != nil {
		s.taskReports.keep(lease.ID, r.Reading, time.Now())
	}
	lines := slices.DeleteFunc(r.Lines, func(line *joulev1.LogLine) bool {
		return line.Stream != "stdout" && line.Stream != "stderr" && line.Stream != "joule"
	})
	if len(lines) == 0 || s.cfg.TaskLogs == nil {
		return nil
	}
	for _, line := range lines {
		line.LeaseId, line.Host, line.UnixMs = r.LeaseId, host.Name, min(line.UnixMs, now.UnixMilli())
	}
	if label := nomad.LabelOf(lease.Job); label != "" { // a sweep's output is also read by its label
		if err := s.cfg.TaskLogs.Append(customer, label, labelLogBytes, lines); err != nil {
			return err
		}
	}
	return s.cfg.TaskLogs.Append(customer, lease.Job, r.LogKeepBytes, lines)
}

// ReadLog implements SettlementServiceHandler.
func (s *Server) ReadLog(ctx context.Context, r *joulev1.ReadLogRequest) (*joulev1.ReadLogResponse, error) {
	if _, err := s.customerByName(ctx, r.Customer); err != nil {
		return nil, err
	}
	if s.cfg.TaskLogs == nil {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "this server keeps no output: its task_logs_mib is 0")
	}
	out, err := s.cfg.TaskLogs.Read(r)
	if errors.Is(err, tasklog.ErrCursor) {
		return nil, invalid("%v, got %.64q", err, r.Cursor)
	}
	return out, err
}
