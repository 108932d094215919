package machinetest

import (
	"os"
	"strings"
	"testing"
)

func TestChangesAreNamed(t *testing.T) {
	dir := t.TempDir()
	changes := watch(dir, os.DevNull)
	if err := os.Chmod(dir, 0o701); err != nil {
		t.Fatal(err)
	}
	if got := changes(); len(got) != 1 || !strings.HasPrefix(got[0], dir) {
		t.Errorf("got %q, want %s alone", got, dir)
	}
}
