package raftstore

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/joulecloud/joule/internal/pagecache"
)

// The files of a snapshot, in the order in which they are written. Each is on
// disk before the next is begun: a snapshot with a description is whole. One
// without is being written or left over from a crash.
const (
	stateFile = "state.bin" // its content
	sumFile   = "meta.sum"  // CRC-32C of the description; absent in those of the library and of older versions
	metaFile  = "meta.json" // its description, with a checksum over the content
)

const (
	snapshotBuffer  = 256 << 10
	snapshotMetaMax = 1 << 20 // bytes of a description that are read
)

var crc64Table = crc64.MakeTable(crc64.ECMA)

// Snapshots keeps Raft's snapshots on disk, each in a directory named by its Raft
// term, its index and the time. The library has such a store, and either can read
// what the other wrote. But that one removes an older snapshot before the names in
// the new one's directory are on disk, never removes what a crash left half
// written, has no checksum over a description (with one bit flipped there a
// snapshot restores to another index, or has no configuration and never leads),
// and can't be tried on a disk that loses its power. Safe for concurrent use.
type Snapshots struct {
	fs     SnapshotFS
	dir    string
	retain int
	log    *slog.Logger

	mu      sync.Mutex
	writing map[string]bool // their directories
	damage  error           // the first that was met; nil: none
}

var _ raft.SnapshotStore = (*Snapshots)(nil)

// snapshotMeta is a description as it is stored: the library's own form.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte // CRC-64 of the content
}

// OpenSnapshots opens the snapshots in dir, and makes that if it is absent. The
// newest retain of them are kept.
func OpenSnapshots(fs SnapshotFS, dir string, retain int, log *slog.Logger) (*Snapshots, error) {
	if err := fs.MakeDir(dir); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	return &Snapshots{fs: fs, dir: dir, retain: retain, log: log, writing: map[string]bool{}}, nil
}

// List implements raft.SnapshotStore: the newest first, without those whose
// description is damaged.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	ids, err := s.fs.ListDirs(s.dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	s.mu.Lock()
	writing := maps.Clone(s.writing)
	s.mu.Unlock()
	var metas []*raft.SnapshotMeta
	for _, id := range ids {
		if writing[id] || filepath.Ext(id) == ".tmp" { // half written by us, or the library
			continue
		}
		m, err := s.meta(id)
		switch {
		case err == nil:
			metas = append(metas, &m.SnapshotMeta)
		case errors.Is(err, ErrDamaged):
			s.met(err)
		case !errors.Is(err, os.ErrNotExist): // unfinished, or being removed
			return nil, err
		}
	}
	slices.SortFunc(metas, func(a, b *raft.SnapshotMeta) int {
		return -cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index), cmp.Compare(a.ID, b.ID))
	})
	return metas[:min(len(metas), s.retain)], nil
}

// met keeps the first damage, and tells of it once.
func (s *Snapshots) met(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.damage == nil {
		s.log.Warn("a snapshot is left out: damaged, or half written when the power went", "error", err)
		s.damage = err
	}
}

func (s *Snapshots) damaged() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damage
}

// meta reads a snapshot's description; os.ErrNotExist where it has none.
func (s *Snapshots) meta(id string) (*snapshotMeta, error) {
	path := filepath.Join(s.dir, id, metaFile)
	b, err := s.read(id, metaFile)
	if err != nil {
		return nil, fmt.Errorf("read snapshot's description: %w", err)
	}
	sum, err := s.read(id, sumFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read snapshot's checksum: %w", err)
	}
	m := new(snapshotMeta)
	if err == nil && (len(sum) != 4 || crc32.Checksum(b, castagnoli) != binary.LittleEndian.Uint32(sum)) || json.Unmarshal(b, m) != nil {
		return nil, fmt.Errorf("snapshot's description %q: %w", path, ErrDamaged)
	}
	return m, nil
}

func (s *Snapshots) read(id, name string) ([]byte, error) {
	f, err := s.fs.OpenReader(filepath.Join(s.dir, id), name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.NewSectionReader(f, 0, snapshotMetaMax))
	return b, errors.Join(err, f.Close())
}

// Open implements raft.SnapshotStore. It reads the whole content once to check it.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, err := s.meta(id)
	if err != nil {
		return nil, nil, err
	}
	f, err := s.fs.OpenReader(filepath.Join(s.dir, id), stateFile)
	if err != nil {
		return nil, nil, fmt.Errorf("open snapshot: %w", err)
	}
	content := func() io.Reader { return bufio.NewReaderSize(io.NewSectionReader(f, 0, m.Size), snapshotBuffer) }
	sum := crc64.New(crc64Table)
	if _, err = io.Copy(sum, content()); err == nil && !bytes.Equal(sum.Sum(nil), m.CRC) {
		err = fmt.Errorf("%q: %w", filepath.Join(s.dir, id, stateFile), ErrDamaged)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read snapshot: %w", err), f.Close())
	}
	return &m.SnapshotMeta, snapshotReader{content(), f}, nil
}

type snapshotReader struct {
	io.Reader
	io.Closer
}

// Create implements raft.SnapshotStore.
func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("create snapshot: its version must be %d (got %d)", raft.SnapshotVersionMax, version)
	}
	k := &snapshotSink{s: s, sum: crc64.New(crc64Table)}
	k.meta.SnapshotMeta = raft.SnapshotMeta{Version: version, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex}
	for at := time.Now().UnixMilli(); ; at++ {
		k.meta.ID = fmt.Sprintf("%d-%d-%d", term, index, at)
		s.write(k.meta.ID, true)
		err := s.fs.MakeDir(k.dir())
		if err == nil {
			break
		}
		s.write(k.meta.ID, false)
		if !errors.Is(err, os.ErrExist) {
			return nil, fmt.Errorf("create snapshot: %w", err)
		}
	}
	var err error
	if k.f, err = s.fs.Create(k.dir(), stateFile, 0); err != nil {
		return nil, k.abandon(fmt.Errorf("create snapshot: %w", err))
	}
	k.w = bufio.NewWriterSize(io.MultiWriter(io.NewOffsetWriter(k.f, 0), k.sum), snapshotBuffer)
	return k, nil
}

// write takes note that a snapshot is being written, or no more.
func (s *Snapshots) write(id string, begins bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if begins {
		s.writing[id] = true
	} else {
		delete(s.writing, id)
	}
}

// snapshotSink writes one snapshot.
type snapshotSink struct {
	s    *Snapshots
	meta snapshotMeta
	f    types.WritableFile // nil: closed
	w    *bufio.Writer
	sum  hash.Hash64
}

func (k *snapshotSink) dir() string { return filepath.Join(k.s.dir, k.meta.ID) }

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.meta.ID }

// Write implements io.Writer.
func (k *snapshotSink) Write(p []byte) (int, error) {
	n, err := k.w.Write(p)
	k.meta.Size += int64(n)
	return n, err
}

// Close implements raft.SnapshotSink: when it returns without an error, the
// snapshot is on disk.
func (k *snapshotSink) Close() error {
	if k.f == nil {
		return nil
	}
	err := k.w.Flush()
	if err == nil {
		err = k.f.Sync()
	}
	err = errors.Join(err, k.f.Close())
	k.f = nil
	if err == nil {
		err = k.describe()
	}
	if err != nil {
		return k.abandon(fmt.Errorf("write snapshot %s: %w", k.meta.ID, err))
	}
	k.s.write(k.meta.ID, false)
	if err := k.s.reap(); err != nil { // the next one tries again
		k.s.log.Warn("an older snapshot can't be removed", "error", err)
	}
	return nil
}

// describe makes a snapshot of the content.
func (k *snapshotSink) describe() error {
	k.meta.CRC = k.sum.Sum(nil)
	b, err := json.Marshal(&k.meta)
	if err != nil {
		return err
	}
	if err := k.put(sumFile, binary.LittleEndian.AppendUint32(nil, crc32.Checksum(b, castagnoli))); err != nil {
		return err
	}
	return k.put(metaFile, b)
}

func (k *snapshotSink) put(name string, b []byte) error {
	f, err := k.s.fs.Create(k.dir(), name, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Cancel implements raft.SnapshotSink.
func (k *snapshotSink) Cancel() error {
	if k.f == nil {
		return nil
	}
	err := k.f.Close()
	k.f = nil
	return k.abandon(err)
}

// abandon removes what was written, and returns why.
func (k *snapshotSink) abandon(cause error) error {
	defer k.s.write(k.meta.ID, false)
	return errors.Join(cause, k.s.remove(k.meta.ID))
}

// reap removes all but the newest snapshots and those that are being written.
func (s *Snapshots) reap() error {
	ids, err := s.fs.ListDirs(s.dir)
	if err != nil {
		return err
	}
	s.mu.Lock()
	writing := maps.Clone(s.writing) // what is finished from here on is in ids, but may not be in kept
	s.mu.Unlock()
	kept, err := s.List()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if writing[id] || slices.ContainsFunc(kept, func(m *raft.SnapshotMeta) bool { return m.ID == id }) {
			continue
		}
		if err := s.remove(id); err != nil {
			return err
		}
	}
	return nil
}

// tidy removes what a crash left half written. Nothing may be writing here: a disk
// that is full of it would never be written to again.
func (s *Snapshots) tidy() error {
	ids, err := s.fs.ListDirs(s.dir)
	for _, id := range ids {
		// Only the description can be missing from the disk, because the other files were synced before it was begun.
		if err := pagecache.PurgeIn(s.fs, filepath.Join(s.dir, id), metaFile); err != nil {
			return err
		}
		if _, metaErr := s.meta(id); errors.Is(metaErr, os.ErrNotExist) || filepath.Ext(id) == ".tmp" {
			err = errors.Join(err, s.remove(id))
		}
	}
	return err
}

// remove removes a snapshot, its description first, as the files are sorted: what
// is left of it is none.
func (s *Snapshots) remove(id string) error {
	dir := filepath.Join(s.dir, id)
	names, err := s.fs.ListDir(dir)
	if err == nil {
		for _, name := range names {
			if err := s.fs.Delete(dir, name); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("remove snapshot: %w", err)
			}
		}
		err = s.fs.RemoveDir(dir)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove snapshot: %w", err)
	}
	return nil
}
