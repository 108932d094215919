package beat

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// A pause ends a span, and so does another epoch.
func TestSpans(t *testing.T) {
	dir := t.TempDir()
	slot := filepath.Join(dir, "slot")
	tell := func(text string) {
		t.Helper()
		if err := os.WriteFile(slot, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tell("0         \n")
	head := check.Head("web", "h1", "a1")
	b, err := start(dir, slot, head, "a1")
	if err != nil {
		t.Fatal(err)
	}
	beat := func() check.Span {
		t.Helper()
		if err := b.beat(); err != nil {
			t.Fatal(err)
		}
		return b.span
	}
	beat()
	first := beat()
	tell("12        \n")
	second := beat()
	time.Sleep(check.GapMax + time.Millisecond)
	third := beat()
	if first.Epoch != 0 || first.First == first.Last || second.Epoch != 12 || third.Epoch != 12 || third.First-second.Last <= check.GapMax {
		t.Errorf("got %+v, %+v, %+v", first, second, third)
	}
	got, err := os.ReadFile(b.out.Name())
	if want := head + first.Line() + second.Line() + third.Line(); err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	tell("")
	if err := b.beat(); err == nil {
		t.Error("beats without a word of its slot")
	}
}
