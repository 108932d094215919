package report

import (
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestP1_TheIndexIsReadFromDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "reports.db")
	open := func() { testkit.NoError(t, testkit.Must(openFile(path)).db.Close()) }
	open()
	testkit.WantPurged(t, path, open)
}
