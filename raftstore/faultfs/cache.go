package faultfs

import (
	"path/filepath"
	"slices"
)

// Kill ends the process that uses the disk, and returns the disk as the next process finds it.
// The machine lives on, so what wasn't synced can be read, and is still lost with the power.
func (d *Disk) Kill() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
	next := New()
	next.StrictNames, next.Capacity, next.used, next.boot = d.StrictNames, d.Capacity, d.used, d.boot
	copies := map[*inode]*inode{}
	copyOf := func(n *inode) *inode {
		if copies[n] == nil {
			c := *n
			c.data, c.synced, c.pending = slices.Clone(n.data), slices.Clone(n.synced), slices.Clone(n.pending)
			copies[n] = &c
		}
		return copies[n]
	}
	for path, n := range d.names {
		next.names[path] = copyOf(n)
	}
	for path, n := range d.disk {
		next.disk[path] = copyOf(n)
	}
	return next
}

// Purge syncs files and their directory. Readers then no longer see what a failed sync has lost.
// It stands for pagecache.Purge.
func (v VFS) Purge(dir string, names ...string) error {
	for _, name := range names {
		f, err := v.d.Open(filepath.Join(dir, name))
		if err != nil {
			continue // it isn't there, or the power is gone and SyncDir says so
		}
		err = f.Sync()
		f.dropCache()
		if err != nil {
			return err
		}
	}
	if err := v.d.SyncDir(dir); err != nil {
		return err
	}
	return v.d.SyncDir(filepath.Dir(dir))
}

func (f *File) dropCache() {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.d.off {
		return
	}
	f.d.used += int64(len(f.n.synced) - len(f.n.data))
	f.n.data = slices.Clone(f.n.synced)
}

// Purge is VFS.Purge for the database's file.
func (m *Meta) Purge(dir string, _ ...string) error {
	m.mu.Lock()
	if !m.dirty {
		m.cached = m.durable.clone()
	}
	m.mu.Unlock()
	if err := m.change("purge", func() {}); err != nil {
		return err
	}
	return m.d.SyncDir(dir)
}
