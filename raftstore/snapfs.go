package raftstore

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/joulecloud/joule/internal/pagecache"
)

// SnapshotFS is the file system under snapshots: raft-wal's, with directories. A
// file's first Sync and a Delete return when its directory is on disk too.
type SnapshotFS interface {
	types.VFS
	// MakeDir returns when the directory is on disk, with os.ErrExist where it was
	// there before.
	MakeDir(dir string) error
	// ListDirs lists the directories in dir.
	ListDirs(dir string) ([]string, error)
	// RemoveDir removes an empty directory.
	RemoveDir(dir string) error
}

// machineFS is the machine's.
type machineFS struct{ *fs.FS }

var (
	_ SnapshotFS       = machineFS{}
	_ pagecache.Purger = machineFS{}
)

func (machineFS) MakeDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	parent, serr := os.Open(filepath.Dir(dir))
	if serr != nil {
		return serr
	}
	if serr := errors.Join(parent.Sync(), parent.Close()); serr != nil {
		return serr
	}
	return err
}

func (machineFS) ListDirs(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	var names []string
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func (machineFS) RemoveDir(dir string) error { return os.Remove(dir) }

// Purge implements pagecache.Purger.
func (machineFS) Purge(dir string, names ...string) error { return pagecache.Purge(dir, names...) }
