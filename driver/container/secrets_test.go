package container

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/tools/testneeds"
)

func TestSecretsHaveFewFiles(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOEXEC, "size=1m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if err := limitSecrets(dir); err != nil {
		t.Fatal(err)
	}
	n, err := 0, error(nil)
	for ; err == nil && n <= secretsFiles; n++ {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprint(n)), nil, 0o600)
	}
	if !errors.Is(err, unix.ENOSPC) {
		t.Errorf("after %d files: got %v, want no room", n, err)
	}
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil || s.Flags&unix.ST_NOEXEC == 0 || s.Blocks*uint64(s.Bsize) != 1<<20 {
		t.Errorf("got %+v, %v, want it as Nomad made it", s, err)
	}
}
