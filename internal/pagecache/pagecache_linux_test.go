package pagecache_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/pagecache"
	"github.com/joulecloud/joule/internal/testkit"
)

// tools/vm checks the effect on a disk whose writes fail.
func TestP1_PurgeDropsUnsyncedPages(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "store")
	testkit.WriteFile(t, path, "record")
	testkit.WantPurged(t, path, func() { testkit.NoError(t, pagecache.Purge(dir, "missing", "store")) })
}

// A data directory may be a mount on a read-only root, whose file system can't sync.
func TestP1_PurgeNeedsNoSyncOfAForeignParent(t *testing.T) {
	dir := testkit.Must(os.Open(t.TempDir()))
	defer func() { testkit.NoError(t, dir.Close()) }()
	testkit.NoError(t, pagecache.Purge(fmt.Sprint("/proc/self/fd/", dir.Fd())))
}
