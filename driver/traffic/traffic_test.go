package traffic

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestTraffic(t *testing.T) {
	dir := t.TempDir()
	if from, to, err := Read(dir); from != 0 || to != 0 || err != nil {
		t.Errorf("before the first user: got %d, %d, %v", from, to, err)
	}
	testkit.WriteFile(t, filepath.Join(dir, file), "")
	if from, to, err := Read(dir); from != 0 || to != 0 || err != nil {
		t.Errorf("while the file is created: got %d, %d, %v", from, to, err)
	}
	for range 2 { // relays
		c, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.FromUsers(5), c.ToUsers(1<<40)); err != nil {
			t.Fatal(err)
		}
	}
	if from, to, err := Read(dir); from != 10 || to != 2<<40 || err != nil {
		t.Errorf("got %d, %d, %v", from, to, err)
	}
}
