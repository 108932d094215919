package container

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
)

// LogMarks maps the names of a task's Nomad log files to offsets in them.
type LogMarks map[string]int64

const (
	logBytesMax  = 4 << 20  // read per probe
	lineBytesMax = 64 << 10 // matched per line
)

// MarkLogs returns the current sizes of a task's logs, so that a probe skips the output of
// earlier runs.
func MarkLogs(req *hostapi.StartRequest) LogMarks {
	marks := LogMarks{}
	for _, name := range logNames(req) {
		if info, err := os.Lstat(filepath.Join(req.AllocDir, "logs", name)); err == nil {
			marks[name] = info.Size()
		}
	}
	return marks
}

// logNames lists a task's log files, each stream's in the order of their numbers.
func logNames(req *hostapi.StartRequest) []string {
	entries, err := os.ReadDir(filepath.Join(req.AllocDir, "logs"))
	if err != nil {
		return nil // there is none yet
	}
	var names []string
	for _, e := range entries {
		if _, _, ok := logNumber(req.Task, e.Name()); ok {
			names = append(names, e.Name())
		}
	}
	slices.SortFunc(names, func(a, b string) int {
		streamA, i, _ := logNumber(req.Task, a)
		streamB, j, _ := logNumber(req.Task, b)
		return 2*strings.Compare(streamA, streamB) + min(max(i-j, -1), 1)
	})
	return names
}

// logNumber takes "web.stdout.3" apart.
func logNumber(task, name string) (stream string, n int, ok bool) {
	rest, ok := strings.CutPrefix(name, task+".")
	stream, digits, _ := strings.Cut(rest, ".")
	n, err := strconv.Atoi(digits)
	return stream, n, ok && err == nil && n >= 0 && (stream == "stdout" || stream == "stderr")
}

// logProbe looks for a line in a task's log.
type logProbe struct {
	req     *hostapi.StartRequest
	line    *regexp.Regexp
	fault   error
	at      LogMarks          // how far each file has been read
	partial map[string][]byte // each stream's unfinished last line
}

func newLogProbe(req *hostapi.StartRequest, from LogMarks) *logProbe {
	p := &logProbe{req: req, at: LogMarks{}, partial: map[string][]byte{}}
	p.line, p.fault = regexp.Compile(req.Pool.ReadyLog)
	maps.Copy(p.at, from)
	return p
}

var errNoLine = errors.New("its log has no such line")

// probe reads new log output, and returns nil if a line matches.
func (p *logProbe) probe(ctx context.Context) error {
	if p.fault != nil {
		return p.fault
	}
	budget := int64(logBytesMax)
	for _, name := range logNames(p.req) {
		if ctx.Err() != nil || budget == 0 {
			break
		}
		b, err := readLog(p.req, name, p.at[name], budget)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // Nomad may have rotated the log
			return shortError(err)
		}
		budget -= int64(len(b))
		p.at[name] += int64(len(b))
		stream, _, _ := logNumber(p.req.Task, name)
		if p.matches(stream, b) {
			return nil
		}
	}
	return errNoLine
}

// readLog returns a part of a log file, up to a limit.
func readLog(req *hostapi.StartRequest, name string, from, most int64) ([]byte, error) {
	f, err := nofollow.Open(filepath.Dir(req.AllocDir), filepath.Join(req.AllocDir, "logs", name), unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.NewSectionReader(f, from, most))
}

// matches reports whether a line of a stream's new output matches, including an unfinished
// last line.
func (p *logProbe) matches(stream string, b []byte) bool {
	if len(b) == 0 {
		return false
	}
	b = append(p.partial[stream], b...)
	for line := range bytes.Lines(b) {
		whole := bytes.TrimRight(line, "\r\n")
		if p.line.Match(whole[:min(len(whole), lineBytesMax)]) {
			return true
		}
	}
	last := b[bytes.LastIndexByte(b, '\n')+1:]
	p.partial[stream] = bytes.Clone(last[:min(len(last), lineBytesMax)])
	return false
}
