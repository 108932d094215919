package sim

import (
	"io"
	"log/slog"
	"path/filepath"

	"github.com/hashicorp/raft-wal/types"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/journal"
)

const (
	journalDir = "/journal"
	logDir     = "/log"
	snapDir    = "/snapshots"
	markPath   = "/mark"
)

// JournalFS returns a disk as the journal sees it; the journal is the only thing
// on it, whatever directory it is told.
func JournalFS(d *faultfs.Disk) journal.FS { return journalFS{d} }

// journalFS is a disk as the journal sees it. A server's directory has another
// name at each start, its files on the disk don't.
type journalFS struct{ d *faultfs.Disk }

func at(path string) string { return filepath.Join(journalDir, filepath.Base(path)) }

var _ journal.FS = journalFS{}

func (f journalFS) MkdirAll(string) error                    { return nil }
func (f journalFS) ReadDir(string) ([]string, error)         { return f.d.List(journalDir) }
func (f journalFS) Create(path string) (journal.File, error) { return f.d.Create(at(path)) }
func (f journalFS) Append(path string) (journal.File, error) { return f.d.Open(at(path)) }
func (f journalFS) Open(path string) (journal.Reader, error) { return f.d.Open(at(path)) }
func (f journalFS) Remove(path string) error                 { return f.d.Remove(at(path)) }
func (f journalFS) Rename(from, to string) error             { return f.d.Rename(at(from), at(to)) }
func (f journalFS) SyncDir(string) error                     { return f.d.SyncDir(journalDir) }

// Purge implements pagecache.Purger.
func (f journalFS) Purge(_ string, names ...string) error {
	return f.d.VFS().Purge(journalDir, names...)
}

func (f journalFS) ReadFile(path string) ([]byte, error) {
	file, err := f.d.Open(at(path))
	if err != nil {
		return nil, err
	}
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(file, 0, size))
}

func (f journalFS) Update(path string) (journal.File, error) {
	if file, err := f.d.Open(at(path)); err == nil {
		return file, nil
	}
	return f.d.Create(at(path))
}

func (f journalFS) Truncate(path string, size int64) error {
	file, err := f.d.Open(at(path))
	if err != nil {
		return err
	}
	if err := file.Truncate(size); err != nil {
		return err
	}
	return file.Sync()
}

func (f journalFS) Lock(path string) (io.Closer, error) {
	l, ok := f.d.Lock(at(path))
	if !ok {
		return nil, journal.ErrLocked
	}
	return l, nil
}

// logVFS is a disk as raft-wal sees it.
type logVFS struct{ types.VFS }

func (v logVFS) ListDir(string) ([]string, error) { return v.VFS.ListDir(logDir) }
func (v logVFS) Create(_, name string, size uint64) (types.WritableFile, error) {
	return v.VFS.Create(logDir, name, size)
}
func (v logVFS) Delete(_, name string) error { return v.VFS.Delete(logDir, name) }
func (v logVFS) OpenReader(_, name string) (types.ReadableFile, error) {
	return v.VFS.OpenReader(logDir, name)
}
func (v logVFS) OpenWriter(_, name string) (types.WritableFile, error) {
	return v.VFS.OpenWriter(logDir, name)
}

// logMeta is raft-wal's database, in the directory that logVFS uses.
type logMeta struct{ *faultfs.Meta }

// Purge implements pagecache.Purger.
func (m logMeta) Purge(_ string, names ...string) error { return m.Meta.Purge(logDir, names...) }

func openMark(d *faultfs.Disk) (raftstore.MarkFile, error) {
	if f, err := d.Open(markPath); err == nil {
		return f, nil
	}
	return d.Create(markPath)
}

func openSnapshots(d *faultfs.Disk, log *slog.Logger) (*raftstore.Snapshots, error) {
	return raftstore.OpenSnapshots(d.VFS(), snapDir, 2, log)
}
