package pagecache_test

import (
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
