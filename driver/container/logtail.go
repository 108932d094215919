package container

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf8"

	"github.com/joulecloud/joule/driver/hostapi"
)

const (
	tailBytesMax = 128 << 10 // of a stream in one Read; older output is skipped
	tailLineMax  = 8 << 10   // longer lines come in pieces
	tailLinesMax = 4096      // of a stream in one Read
)

// LogLine is a line of a task's output.
type LogLine struct {
	Stream   string
	Position uint64 // of its end: the file's number, then 40 bits of offset
	Text     string // valid UTF-8
	AfterGap bool
}

// LogTail follows the files in which Nomad keeps a task's output.
type LogTail struct {
	req     *hostapi.StartRequest
	at      LogMarks
	streams [2]streamTail
}

type streamTail struct {
	name     string
	partial  []byte // an unfinished line
	position uint64 // of its end
	gap      bool
}

// NewLogTail follows a task's output from these marks on.
func NewLogTail(req *hostapi.StartRequest, from LogMarks) *LogTail {
	t := &LogTail{req: req, at: LogMarks{}, streams: [2]streamTail{{name: "stdout"}, {name: "stderr"}}}
	maps.Copy(t.at, from)
	return t
}

// Read returns the new lines; with last, also the unfinished ones.
func (t *LogTail) Read(last bool) (all []LogLine) {
	names := logNames(t.req)
	at := make(LogMarks, len(names)) // without the files that Nomad has removed
	for _, name := range names {
		at[name] = t.at[name]
	}
	if len(names) > 0 {
		t.at = at
	}
	for i := range t.streams {
		s := &t.streams[i]
		var lines []LogLine
		for _, name := range t.unread(s, names) {
			b, _ := readLog(t.req, name, t.at[name], tailBytesMax) // the next Read tries again
			_, number, _ := logNumber(t.req.Task, name)
			lines = s.split(lines, b, uint64(number)<<40+uint64(t.at[name]))
			t.at[name] += int64(len(b))
		}
		if last && len(s.partial) > 0 {
			lines = append(lines, s.finishLine())
		}
		if len(lines) > tailLinesMax {
			lines = lines[len(lines)-tailLinesMax:]
			lines[0].AfterGap = true
		}
		all = append(all, lines...)
	}
	return all
}

// unread returns a stream's files that have grown, after skipping all but the last tailBytesMax.
func (t *LogTail) unread(s *streamTail, names []string) (grown []string) {
	budget := int64(tailBytesMax)
	for _, name := range slices.Backward(names) {
		if stream, _, _ := logNumber(t.req.Task, name); stream != s.name {
			continue
		}
		info, err := os.Lstat(filepath.Join(t.req.AllocDir, "logs", name))
		if err != nil {
			continue
		}
		if info.Size()-t.at[name] > budget {
			t.at[name], s.partial, s.gap = info.Size()-budget, nil, true
		}
		if n := info.Size() - t.at[name]; n > 0 {
			grown, budget = append(grown, name), budget-n
		}
	}
	slices.Reverse(grown)
	return grown
}

// split appends the lines that b completes. b begins at position.
func (s *streamTail) split(lines []LogLine, b []byte, position uint64) []LogLine {
	for i, c := range b {
		if n := len(s.partial); n == tailLineMax || n > tailLineMax-utf8.UTFMax && utf8.RuneStart(c) && c != '\n' {
			lines = append(lines, s.finishLine())
		}
		s.position = position + uint64(i) + 1
		if c == '\n' {
			lines = append(lines, s.finishLine())
		} else {
			s.partial = append(s.partial, c)
		}
	}
	return lines
}

func (s *streamTail) finishLine() LogLine {
	line := LogLine{s.name, s.position, string(bytes.ToValidUTF8(bytes.TrimSuffix(s.partial, []byte("\r")), []byte("?"))), s.gap}
	s.partial, s.gap = s.partial[:0], false
	return line
}
