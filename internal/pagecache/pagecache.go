// Package pagecache keeps a restarted process from taking the page cache for the disk (rule P1).
//
// A process that was killed leaves writes that were never synced. After a failed fsync, Linux
// marks the pages as clean: it goes on serving them to readers, and never writes them. The next
// process would read either kind, and acknowledge data that the next power cut takes away.
package pagecache

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// Purge syncs the named files of dir, and drops them from the page cache. It also syncs dir and
// dir's own name. Reads then return what they would return after a power cut, so a store's usual
// crash recovery handles the rest. Files that don't exist are skipped.
//
// Call it before the files are read or mapped, and while no other process writes them.
func Purge(dir string, names ...string) error {
	if runtime.GOOS == "windows" { // it syncs only files that are open for writing, and runs no servers or hosts
		return nil
	}
	for _, name := range names {
		if err := purgeFile(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("sync what an earlier process wrote: %w", err)
		}
	}
	if err := atomicfile.SyncDir(dir); err != nil {
		return err
	}
	err := atomicfile.SyncDir(filepath.Dir(dir))
	// If this user can't read the parent, or its file system can't sync, someone else has created dir.
	for _, foreign := range []error{fs.ErrPermission, syscall.EINVAL, syscall.EROFS, errors.ErrUnsupported} {
		if errors.Is(err, foreign) {
			return nil
		}
	}
	return err
}

func purgeFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	// The pages are dropped after a failed sync too, because the next sync would succeed without writing them.
	syncErr := f.Sync()
	return errors.Join(syncErr, drop(f), f.Close())
}

// Purger is a file system that has a page cache: the machine's, or a simulated one.
type Purger interface {
	Purge(dir string, names ...string) error
}

// PurgeIn calls the file system's Purge, if it is a Purger.
func PurgeIn(fileSystem any, dir string, names ...string) error {
	if p, ok := fileSystem.(Purger); ok {
		return p.Purge(dir, names...)
	}
	return nil
}
