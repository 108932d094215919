package faultfs

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft-wal/types"
)

// VFS is the disk as raft-wal sees it, with the habits of raft-wal's own: a
// new file has its whole size at once, and its first sync syncs its directory.
// It also has the directories that snapshots are in.
func (d *Disk) VFS() VFS { return VFS{d} }

// VFS implements types.VFS.
type VFS struct{ d *Disk }

var _ types.VFS = VFS{}

// MakeDir makes a directory that survives.
func (v VFS) MakeDir(dir string) error {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	if err := v.d.begin("mkdir", dir); err != nil {
		return err
	}
	var err error
	if v.d.names[dir] == nil {
		v.d.names[dir] = &inode{linked: 1, dir: true}
	} else {
		err = &os.PathError{Op: "mkdir", Path: dir, Err: os.ErrExist}
	}
	if err := v.d.begin("syncdir", filepath.Dir(dir)); err != nil {
		return err
	}
	v.d.syncNames(filepath.Dir(dir))
	return err
}

// ListDirs lists the directories in dir that were made.
func (v VFS) ListDirs(dir string) ([]string, error) { return v.d.list(dir, true) }

// RemoveDir removes an empty directory.
func (v VFS) RemoveDir(dir string) error {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	if _, err := v.d.find(dir); err != nil {
		return err
	}
	for path := range v.d.names {
		if filepath.Dir(path) == dir {
			return &os.PathError{Op: "rmdir", Path: dir, Err: syscall.ENOTEMPTY}
		}
	}
	if err := v.d.begin("rmdir", dir); err != nil {
		return err
	}
	delete(v.d.names, dir)
	return nil
}

// ListDir implements types.VFS.
func (v VFS) ListDir(dir string) ([]string, error) { return v.d.List(dir) }

// Create implements types.VFS.
func (v VFS) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := v.d.Create(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	if room := v.d.Capacity - v.d.used; v.d.Capacity > 0 && int64(size) > room {
		return nil, ErrFull
	}
	v.d.used += int64(size)
	f.n.data = make([]byte, size)
	f.n.pending = append(f.n.pending, write{size: int64(size)})
	return &walFile{File: f, fresh: true}, nil
}

// Delete implements types.VFS.
func (v VFS) Delete(dir, name string) error {
	if err := v.d.Remove(filepath.Join(dir, name)); err != nil {
		return err
	}
	return v.d.SyncDir(dir)
}

// OpenReader implements types.VFS.
func (v VFS) OpenReader(dir, name string) (types.ReadableFile, error) {
	return v.d.Open(filepath.Join(dir, name))
}

// OpenWriter implements types.VFS.
func (v VFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := v.d.Open(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	return &walFile{File: f}, nil
}

type walFile struct {
	*File
	fresh bool
}

func (f *walFile) Sync() error {
	if err := f.File.Sync(); err != nil {
		return err
	}
	if !f.fresh {
		return nil
	}
	f.fresh = false
	return f.d.SyncDir(filepath.Dir(f.path))
}

// Meta is raft-wal's small store of segments, Raft term and vote. Each change
// is whole, and on the disk when it returns. As with the database that it stands for,
// a change that failed can be read until the power goes.
type Meta struct {
	d *Disk

	mu      sync.Mutex
	cached  metaContent // what readers see
	durable metaContent
	dirty   bool // the next sync writes cached; not after a sync that failed
}

type metaContent struct {
	state  types.PersistentState
	stable map[string][]byte
}

func (c metaContent) clone() metaContent {
	stable := map[string][]byte{}
	for k, v := range c.stable {
		stable[k] = slices.Clone(v)
	}
	return metaContent{clonePersistent(c.state), stable}
}

// NewMeta returns an empty store whose operations fail as d's do.
func NewMeta(d *Disk) *Meta { return &Meta{d: d, cached: metaContent{}.clone()} }

// On returns the store as it is on the disk that Restart or Kill has returned.
func (m *Meta) On(d *Disk) *Meta {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := &Meta{d: d, cached: m.durable.clone(), durable: m.durable.clone()}
	if d.boot == m.d.boot {
		next.cached, next.dirty = m.cached.clone(), m.dirty
	}
	return next
}

func clonePersistent(s types.PersistentState) types.PersistentState {
	s.Segments = slices.Clone(s.Segments)
	return s
}

// Load implements types.MetaStore.
func (m *Meta) Load(string) (types.PersistentState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return clonePersistent(m.cached.state), nil
}

func (m *Meta) change(what string, change func()) error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock() // no crash comes between the success and the change
	if m.d.off {
		return ErrPower
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	err := m.d.begin("sync", "meta/"+what)
	m.dirty = m.d.off
	if err == nil {
		m.durable = m.cached.clone()
	}
	return err
}

// CommitState implements types.MetaStore.
func (m *Meta) CommitState(s types.PersistentState) error {
	return m.change("segments", func() { m.cached.state = clonePersistent(s) })
}

// GetStable implements types.MetaStore.
func (m *Meta) GetStable(key []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.cached.stable[string(key)]), nil
}

// SetStable implements types.MetaStore.
func (m *Meta) SetStable(key, value []byte) error {
	return m.change(string(key), func() { m.cached.stable[string(key)] = slices.Clone(value) })
}

// FlipStable flips a bit of a stored value.
func (m *Meta) FlipStable(key string, bit int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cached.stable[key][bit/8] ^= 1 << (bit % 8)
	m.durable = m.cached.clone()
}

// Close implements io.Closer.
func (m *Meta) Close() error { return nil }
