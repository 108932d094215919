package outside

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

// A cluster that starts looks into the temporary directories, and so keeps the mount busy for a moment.
func TestABusyMountIsRemoved(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	testkit.NoError(t, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // it stays only after a failure
	reader := testkit.Must(os.Open(dir))
	t.Cleanup(func() { testkit.NoError(t, reader.Close()) })

	o := &Observer{pipe: -1, mounted: dir}
	testkit.NoError(t, o.remove())
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the mount point is still there: %v", err)
	}
}
