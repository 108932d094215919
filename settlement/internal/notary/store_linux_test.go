package notary

import (
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestP1_TheIndexIsReadFromDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "receipts.db")
	open := func() { testkit.NoError(t, testkit.Must(openStore(path)).db.Close()) }
	open()
	testkit.WantPurged(t, path, open)
}
