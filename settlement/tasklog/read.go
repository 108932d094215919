package tasklog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// ErrCursor is returned for a cursor that no Read has made.
var ErrCursor = errors.New("cursor: want one of an earlier response")

// A cursor has the log's id, an offset, and the time of the newest line. The time serves where the
// offset means nothing: on another server, or after a restart.
const cursorFormat = "%s %d %d"

// snapshot copies a log's list of segments, so that files are read without the lock.
func (s *Store) snapshot(customer, job string) jobLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.customers[hashed(customer)]
	if c == nil || c.logs[hashed(job)] == nil {
		return jobLog{id: "none"}
	}
	l := *c.logs[hashed(job)]
	l.segments = slices.Clone(l.segments)
	return l
}

// Read returns the next lines of a job's log, at most a segment of them.
func (s *Store) Read(r *joulev1.ReadLogRequest) (_ *joulev1.ReadLogResponse, err error) {
	l, since := s.snapshot(r.Customer, r.Job), r.SinceUnixMs
	wanted := func(line *joulev1.LogLine) bool {
		return line.UnixMs >= since && (r.LeaseId == 0 || line.LeaseId == r.LeaseId)
	}
	skipped := func(seg segment) bool { return r.LeaseId != 0 && seg.tasks.lacks(r.LeaseId, seg.end) }
	var offset, newest int64
	if id := ""; r.Cursor != "" {
		if _, err := fmt.Sscanf(r.Cursor, cursorFormat, &id, &offset, &newest); err != nil {
			return nil, ErrCursor
		}
		if id != l.id {
			offset, since = 0, max(since, newest+1)
		}
	} else if r.Tail > 0 {
		if offset, err = l.tailOffset(int(r.Tail), skipped, wanted); err != nil {
			return nil, err
		}
	}
	out := &joulev1.ReadLogResponse{}
	for _, seg := range l.segments {
		if seg.end <= offset || len(out.Lines) > 0 {
			continue
		}
		if skipped(seg) {
			offset = seg.end
			continue
		}
		overtaken := offset > 0 && seg.start > offset
		if err := l.scan(seg, offset, func(_ int64, line *joulev1.LogLine) {
			newest = max(newest, line.UnixMs)
			if wanted(line) {
				line.AfterGap = line.AfterGap || overtaken && len(out.Lines) == 0
				out.Lines = append(out.Lines, line)
			}
		}); err != nil {
			return nil, err
		}
		offset = seg.end
	}
	out.Cursor, out.More = fmt.Sprintf(cursorFormat, l.id, offset, newest), offset < l.end()
	return out, nil
}

// tailOffset returns where the last n wanted lines begin.
func (l *jobLog) tailOffset(n int, skipped func(segment) bool, wanted func(*joulev1.LogLine) bool) (int64, error) {
	for _, seg := range slices.Backward(l.segments) {
		if skipped(seg) {
			continue
		}
		var offsets []int64
		if err := l.scan(seg, 0, func(offset int64, line *joulev1.LogLine) {
			if wanted(line) {
				offsets = append(offsets, offset)
			}
		}); err != nil {
			return 0, err
		}
		if len(offsets) >= n {
			return offsets[len(offsets)-n], nil
		}
		n -= len(offsets)
	}
	return 0, nil
}

// scan visits a segment's lines from an offset on. It stops at a line that a power failure has torn.
func (l *jobLog) scan(seg segment, offset int64, visit func(offset int64, line *joulev1.LogLine)) error {
	f, err := os.Open(l.path(seg))
	if errors.Is(err, fs.ErrNotExist) { // dropped meanwhile
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	offset = max(offset, seg.start)
	rest, err := io.ReadAll(io.NewSectionReader(f, offset-seg.start, seg.end-offset))
	whole, leases := offset == seg.start, map[uint64]bool{}
	for len(rest) > 0 {
		record, n := protowire.ConsumeBytes(rest)
		line := &joulev1.LogLine{}
		if len(record) == 0 || proto.Unmarshal(record, line) != nil {
			break
		}
		visit(offset, line)
		rest, offset, leases[line.LeaseId] = rest[n:], offset+int64(n), true
	}
	if whole && err == nil {
		seg.tasks.set(leases, seg.end)
	}
	return err
}
