package tasklog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// add appends the lines with these numbers, ten at a time.
func add(s *Store, customer string, keep int64, from, to int) {
	for batch := range slices.Chunk(numbers(from, to), 10) {
		var lines []*joulev1.LogLine
		for _, n := range batch {
			lines = append(lines, &joulev1.LogLine{UnixMs: int64(n), LeaseId: uint64(1 + n%2), Stream: "stdout", Position: uint64(n), Text: fmt.Sprintf("%0100d", n)})
		}
		testkit.Must(0, s.Append(customer, "../shop", keep, lines))
	}
}

func numbers(from, to int) (out []int) {
	for n := from; n <= to; n++ {
		out = append(out, n)
	}
	return out
}

// read reads to the end, and leaves the cursor in r.
func read(s *Store, customer string, r *joulev1.ReadLogRequest) (out []int) {
	r.Customer, r.Job = customer, "../shop"
	for more := true; more; {
		page := testkit.Must(s.Read(r))
		for _, line := range page.Lines {
			out = append(out, int(line.Position))
		}
		r.Cursor, more = page.Cursor, page.More
	}
	return out
}

func want(t *testing.T, what string, got, want []int) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func files(dir string) []string { return testkit.Must(filepath.Glob(dir + "/*/*/*")) }

func TestReading(t *testing.T) {
	s, other := testkit.Must(Open(t.TempDir(), 1<<30)), testkit.Must(Open(t.TempDir(), 1<<30))
	follower := &joulev1.ReadLogRequest{Tail: 5}
	want(t, "empty", read(s, "acme", follower), nil)
	add(s, "acme", 0, 1, 200)
	add(s, "acme", 0, 150, 300)
	want(t, "each once", read(s, "acme", follower), numbers(1, 300))
	want(t, "tail", read(s, "acme", &joulev1.ReadLogRequest{Tail: 170}), numbers(131, 300))
	want(t, "since", read(s, "acme", &joulev1.ReadLogRequest{SinceUnixMs: 298}), numbers(298, 300))
	want(t, "one task", read(s, "acme", &joulev1.ReadLogRequest{Tail: 2, LeaseId: 2}), []int{297, 299})
	want(t, "another customer", read(s, "rival", &joulev1.ReadLogRequest{}), nil)
	add(other, "acme", 0, 100, 310)
	want(t, "on another server", read(other, "acme", follower), numbers(301, 310))
	add(other, "acme", 0, 311, 2000)
	if !testkit.Must(other.Read(follower)).Lines[0].AfterGap {
		t.Error("a reader that fell behind isn't told")
	}
	if _, err := s.Read(&joulev1.ReadLogRequest{Cursor: "x"}); !errors.Is(err, ErrCursor) {
		t.Errorf("a bad cursor: got %v", err)
	}
}

func TestRestartAfterATornWrite(t *testing.T) {
	dir := t.TempDir()
	add(testkit.Must(Open(dir, 1<<30)), "acme", 1<<20, 1, 20)
	testkit.Must(0, os.Truncate(files(dir)[0], testkit.Must(os.Stat(files(dir)[0])).Size()-7))
	s := testkit.Must(Open(dir, 1<<30))
	add(s, "acme", 1<<20, 1, 30)
	want(t, "lines", read(s, "acme", &joulev1.ReadLogRequest{}), numbers(1, 30))
}

func TestOneTasksLinesAreFoundWithoutReadingTheOthers(t *testing.T) {
	dir := t.TempDir()
	s := testkit.Must(Open(dir, 1<<30))
	say := func(n uint64) {
		testkit.Must(0, s.Append("acme", "../shop", 1<<20, []*joulev1.LogLine{{LeaseId: 9, Stream: "stdout", Position: n}}))
	}
	say(1)
	add(s, "acme", 1<<20, 1, 5000)
	want(t, "at first", read(s, "acme", &joulev1.ReadLogRequest{Tail: 100, LeaseId: 9}), []int{1})
	middle := files(dir)[2] // reading it would now fail
	testkit.Must(0, errors.Join(os.Remove(middle), os.Mkdir(middle, 0o700)))
	say(2)
	want(t, "again", read(s, "acme", &joulev1.ReadLogRequest{Tail: 100, LeaseId: 9}), []int{1, 2})
}

func TestBounds(t *testing.T) {
	const capacity = 1 << 20
	dir := t.TempDir()
	s, onDisk := testkit.Must(Open(dir, capacity)), func() (bytes int64) {
		for _, f := range files(dir) {
			bytes += testkit.Must(os.Stat(f)).Size()
		}
		return bytes
	}
	add(s, "acme", keepMin, 1, 3000)
	kept := read(s, "acme", &joulev1.ReadLogRequest{})
	if want(t, "the newest", kept, numbers(kept[0], 3000)); onDisk() > keepMin || onDisk() < keepMin*3/4 {
		t.Errorf("%d bytes are kept, want nearly %d", onDisk(), keepMin)
	}
	add(s, "noisy", 1<<40, 1, 30_000)
	if want(t, "beside a noisy customer", read(s, "acme", &joulev1.ReadLogRequest{}), kept); onDisk() > capacity {
		t.Errorf("%d bytes in all, want at most %d", onDisk(), capacity)
	}
	if s.expire(time.Now().Add(time.Second)); s.used != 0 || len(files(dir)) > 0 {
		t.Errorf("after all has expired: %d bytes, files %v", s.used, files(dir))
	}
}
