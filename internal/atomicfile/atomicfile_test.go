package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReplacesWholeOrNotAtAll(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	for _, content := range []string{"a longer first state", "second"} {
		if err := Write(path, []byte(content), 0o640); err != nil {
			t.Fatal(err)
		}
	}

	failure := errors.New("disk full")
	err := Fill(path, func(f *os.File) error {
		_, err := f.WriteString("half of a third")
		return errors.Join(err, failure)
	})
	if !errors.Is(err, failure) {
		t.Errorf("got %v, want the error of fill", err)
	}

	if got, err := os.ReadFile(path); string(got) != "second" {
		t.Errorf("got %q, %v; want the last complete content", got, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("got %v, %v; want mode 0640", info, err)
	}
	if left, err := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("got %v, %v; want no temporary file", left, err)
	}
}
