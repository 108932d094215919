package devcluster

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestClusterDoesWithoutItsBucket(t *testing.T) {
	b := new(devOptions).startBucket(t.Context(), filepath.Join(t.TempDir(), "missing"))
	if err := b.close(); err != nil || b.addr != "" || !strings.HasPrefix(b.hint, "none: ") {
		t.Errorf("got %+v, %v", b, err)
	}
}
