package container

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
)

func TestLogTail(t *testing.T) { synctest.Test(t, testLogTail) }

func testLogTail(t *testing.T) {
	req := &hostapi.StartRequest{Task: "web", AllocDir: t.TempDir()}
	logs := filepath.Join(req.AllocDir, "logs")
	if err := errors.Join(os.Mkdir(logs, 0o755), os.WriteFile(logs+"/web.stdout.9", []byte("an earlier run\n"), 0o600), os.WriteFile(logs+"/../private", []byte("private\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	tail, position := NewLogTail(req, MarkLogs(req)), uint64(0)
	if err := os.Symlink("../private", logs+"/web.stderr.0"); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct{ file, written, want string }{
		{"9", "one\r\n\ntw", "one||"},
		{"10", "o \xff\n", "two ?|"},
		{"10", strings.Repeat("€", 3000) + "\n", strings.Repeat("€", 2730) + "|" + strings.Repeat("€", 270) + "|"},
		{"10", strings.Repeat("flood\n", 1e5), "…" + strings.Repeat("flood|", tailLinesMax)},
		{"10", "last", "last|"},
	} {
		f, _ := os.OpenFile(logs+"/web.stdout."+step.file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if _, err := f.WriteString(step.written); errors.Join(err, f.Close()) != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		for _, line := range tail.Read(step.written == "last") {
			if line.Position <= position {
				t.Fatalf("step %d: position %d after %d", i, line.Position, position)
			}
			position = line.Position
			got.WriteString(map[bool]string{true: "…"}[line.AfterGap] + line.Text + "|")
		}
		if got.String() != step.want {
			t.Errorf("step %d: got %.60q, want %.60q", i, got.String(), step.want)
		}
	}
}

// Each step is written, and read at once and a second later.
func TestUnfinishedLinesAreShown(t *testing.T) {
	for want, steps := range map[string][]string{
		"2%|3%|100%|":                 {"\r1%\r2%", "\r3%", "", "\r100%\n"},
		"1/2|2/2|":                    {"1/2\r", "2/2\r", "\n"},
		"loading|.|loading. done|":    {"loading", ".", " done\n"},
		"[=>]|[==]|":                  {"[=>]\b\b\b\b", "\r[==]", "\n"},
		"windows|a bar's last state|": {"windows\r\n", "a bar\ra bar's last state\r\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var s streamTail
			var lines []LogLine
			position := uint64(0)
			for _, written := range steps {
				lines = s.showUnfinished(s.split(lines, []byte(written), position), false)
				position += uint64(len(written))
				time.Sleep(unfinishedWait)
				lines = s.showUnfinished(lines, false)
			}
			got := ""
			for i, line := range lines {
				got += line.Text + "|"
				if i > 0 && line.Position <= lines[i-1].Position {
					t.Errorf("%q: the servers would drop %q", steps, line.Text)
				}
			}
			if got != want {
				t.Errorf("%q: got %q, want %q", steps, got, want)
			}
		})
	}
}
