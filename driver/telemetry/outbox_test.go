package telemetry

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// servers has one that works, and one that hangs until a moment.
type servers struct {
	hangsUntil time.Time
	mu         sync.Mutex
	got        map[string][]*joulev1.LogLine
}

func (*servers) Connected() []string { return []string{"good", "late"} }

func (s *servers) ReportTasks(_ context.Context, url string, b []byte) error {
	if url == "late" && time.Now().Before(s.hangsUntil) || len(b) > batchBytes+200 {
		time.Sleep(5 * time.Second)
		return errors.New("no")
	}
	var reports joulev1.TaskReports
	err := proto.Unmarshal(b, &reports)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got[url] = append(s.got[url], reports.Tasks[0].Lines...)
	return err
}

func TestEachServerAtItsOwnPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 1000
		var o Outbox
		s := &servers{hangsUntil: time.Now().Add(time.Minute), got: map[string][]*joulev1.LogLine{}}
		go o.Run(t.Context(), s)
		for i := range uint64(lines) {
			o.Add(&joulev1.TaskReport{LeaseId: 1, Lines: []*joulev1.LogLine{{Position: i, Text: strings.Repeat("x", 1024-lineOverhead)}}})
			time.Sleep(10 * time.Millisecond)
		}
		o.End(1)
		time.Sleep(2 * keepEnded)
		s.mu.Lock()
		defer s.mu.Unlock()
		for url, want := range map[string]int{"good": lines, "late": backlogBytes / 1024} {
			if len(s.got[url]) != want {
				t.Fatalf("%s got %d lines, want %d", url, len(s.got[url]), want)
			}
			for i, line := range s.got[url] {
				if int(line.Position) != lines-want+i || line.AfterGap != (url == "late" && i == 0) {
					t.Fatalf("%s: line %d is number %d, after a gap: %t", url, i, line.Position, line.AfterGap)
				}
			}
		}
		if o.forgetEnded() != 0 {
			t.Error("an ended task is still kept")
		}
	})
}
