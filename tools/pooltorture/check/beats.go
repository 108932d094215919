package check

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"time"
)

// Task is one run of a task, as the task itself recorded it.
type Task struct {
	Pool, Host, Alloc string
	Spans             []Span // in order
}

// Span is a period in which a task's beats were at most GapMax apart.
type Span struct {
	First, Last time.Duration
	Epoch       uint32 // of the slot that it had; 0: it had none
}

// GapMax is the longest time between two beats of a span. Nothing can take a slot from a
// task and give it back within that.
const GapMax = 20 * time.Millisecond

// A file of beats has one line that names the task, then one line for each span.
const (
	headFormat = "%s %s %s\n" // pool, host, allocation
	spanFormat = "%019d %019d %010d\n"
)

// Head is the first line of a file of beats.
func Head(pool, host, alloc string) string { return fmt.Sprintf(headFormat, pool, host, alloc) }

// Line formats the span. Its length is fixed, so that each beat can overwrite the last line.
func (s Span) Line() string { return fmt.Sprintf(spanFormat, s.First, s.Last, s.Epoch) }

func readTask(path string) (t Task, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return t, err
	}
	head, rest, _ := bytes.Cut(b, []byte("\n"))
	if _, err := fmt.Sscanf(string(head)+"\n", headFormat, &t.Pool, &t.Host, &t.Alloc); err != nil {
		return t, fmt.Errorf("%s: line 1: %w", path, err)
	}
	n := 1
	for line := range strings.Lines(string(rest)) {
		n++
		var s Span
		if _, err := fmt.Sscanf(line, spanFormat, &s.First, &s.Last, &s.Epoch); err != nil || line != s.Line() {
			return t, fmt.Errorf("%s: line %d: want a span (got %q)", path, n, line)
		}
		t.Spans = append(t.Spans, s)
	}
	return t, nil
}
