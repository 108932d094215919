package raftstore

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/joulecloud/joule/internal/pagecache"
)

// openWAL opens the log in dir, which must exist.
func openWAL(dir string, segmentBytes int, m mark, log hclog.Logger) (*wal.WAL, error) {
	meta := &boltMeta{}
	w, err := openWALIn(dir, segmentBytes, meta, fs.New(), m, log)
	if err != nil {
		return nil, errors.Join(err, meta.Close())
	}
	return w, nil
}

// boltMeta is raft-wal's database of segments, Raft term and vote, on the machine's disk.
type boltMeta struct{ metadb.BoltMetaDB }

var _ pagecache.Purger = (*boltMeta)(nil)

// Purge implements pagecache.Purger.
func (*boltMeta) Purge(dir string, names ...string) error { return pagecache.Purge(dir, names...) }

func openWALIn(dir string, segmentBytes int, meta types.MetaStore, vfs types.VFS, m mark, log hclog.Logger) (*wal.WAL, error) {
	// A vote that is only in the page cache would be forgotten at a power cut, and this server could vote twice in one Raft
	// term. The purge also syncs the segments' names, which the library does only for files that this process has created.
	if err := pagecache.PurgeIn(meta, dir, metadb.FileName); err != nil {
		return nil, err
	}
	filer := segment.NewFiler(dir, vfs)
	if err := renewTail(dir, meta, filer, m, log); err != nil {
		return nil, asDamage(fmt.Errorf("rewrite the newest segment: %w", err))
	}
	w, err := wal.Open(dir, wal.WithLogger(log), wal.WithSegmentSize(segmentBytes), wal.WithMetaStore(meta), wal.WithSegmentFiler(filer))
	return w, asDamage(err)
}

func asDamage(err error) error {
	if errors.Is(err, wal.ErrCorrupt) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}

// renewTail copies the newest segment's entries to a new file, which takes its place, if
// the last process may have ended in the middle of a write. It has two reasons:
//
//   - Entries after the mark may be in the page cache alone (rule P1). Raft
//     acknowledges an entry that it finds in its log, without another write.
//   - If that write filled the segment, raft-wal v0.4.2 takes the segment for full
//     and refuses every append ("segment is sealed"), at each start again.
//     TestSegmentFilledAtACrash shows whether the library still needs this.
func renewTail(dir string, meta types.MetaStore, filer types.SegmentFiler, m mark, log hclog.Logger) error {
	state, err := meta.Load(dir)
	if err != nil {
		return err
	}
	n := len(state.Segments)
	if n == 0 || !state.Segments[n-1].SealTime.IsZero() {
		return nil
	}
	info := state.Segments[n-1]
	old, err := filer.RecoverTail(info)
	if errors.Is(err, os.ErrNotExist) {
		return nil // Open makes it
	}
	if err != nil {
		return err
	}
	defer old.Close()
	// A bit that flipped looks like a torn end too: then nothing is written, for
	// the entries behind it are still there.
	last := old.LastIndex()
	if err := m.check(max(last, info.BaseIndex-1)); err != nil {
		return err
	}
	sealed, _, err := old.Sealed()
	if err != nil {
		return err
	}
	synced, err := m.read()
	inDoubt := last > 0 && last != synced
	if err != nil || !sealed && !inDoubt {
		return err
	}
	log.Info("the log's newest segment may not be on disk whole: writing it again", "first", info.MinIndex, "last", last)
	entries, err := readEntries(old, info.MinIndex, last)
	if err != nil {
		return err
	}
	// The id is spent before there is a file with it: Open deletes the file if
	// this does not get further.
	info.ID, info.BaseIndex = state.NextSegmentID, info.MinIndex
	state.NextSegmentID++
	if err := meta.CommitState(state); err != nil {
		return err
	}
	fresh, err := filer.Create(info)
	if err == nil {
		defer func() { _ = fresh.Close() }() // Append has synced it
		err = fresh.Append(entries)
	}
	if err != nil {
		_ = filer.Delete(info.BaseIndex, info.ID) // or each start on a full disk would take the room that was freed for it
		return err
	}
	state.Segments[n-1] = info
	if sealed, indexStart, err := fresh.Sealed(); err != nil {
		return err
	} else if sealed {
		full, next := &state.Segments[n-1], info
		full.SealTime, full.MaxIndex, full.IndexStart = time.Now(), fresh.LastIndex(), indexStart
		next.ID, next.BaseIndex, next.MinIndex, next.CreateTime = state.NextSegmentID, full.MaxIndex+1, full.MaxIndex+1, full.SealTime
		state.NextSegmentID++
		state.Segments = append(state.Segments, next) // Open makes its file
	}
	if err := meta.CommitState(state); err != nil {
		return err
	}
	// The mark moves only after the copy has replaced the old segment. If it moved first, a start after a crash would take
	// the old segment's unsynced entries for written.
	return m.set(last)
}

// readEntries returns a segment's encoded entries. It checks each one, so that the only
// file with a damaged entry's original bytes is never replaced.
func readEntries(from types.SegmentReader, first, last uint64) ([]types.LogEntry, error) {
	var entries []types.LogEntry
	var codec wal.BinaryCodec
	for index := first; index <= last; index++ {
		buf, err := from.GetLog(index)
		if err != nil {
			return nil, fmt.Errorf("log entry %d: %w: %w", index, ErrDamaged, err)
		}
		encoded := slices.Clone(buf.Bs)
		if err := buf.Close(); err != nil {
			return nil, err
		}
		var entry raft.Log
		if err := codec.Decode(encoded, &entry); err != nil {
			return nil, fmt.Errorf("log entry %d: %w: %w", index, ErrDamaged, err)
		}
		if err := unsealEntry(index, &entry); err != nil {
			return nil, err
		}
		entries = append(entries, types.LogEntry{Index: index, Data: encoded})
	}
	return entries, nil
}

// dropCoveredLog finishes what a stop in the middle of installing a snapshot
// left half done: the snapshot is on disk, the older log that it replaces still
// there. The library would go on behind the snapshot, which the log store
// refuses to append to the older log, at each start again. A longer log goes too if it
// contradicts the snapshot. Only a snapshot that can be read replaces anything.
func dropCoveredLog(store *failStop, snaps raft.SnapshotStore) error {
	last, err := store.LastIndex()
	if err != nil {
		return fmt.Errorf("read the log's last index: %w", err)
	}
	metas, err := snaps.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if last == 0 || len(metas) == 0 {
		return nil
	}
	if metas[0].Index <= last {
		var entry raft.Log
		err := store.GetLog(metas[0].Index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) { // compacted
			return nil
		}
		if err != nil || entry.Term == metas[0].Term {
			return err
		}
	}
	_, r, err := snaps.Open(metas[0].ID) // which checks the whole of it
	if err != nil {
		return fmt.Errorf("the log ends at entry %d and the snapshot at %d behind it can't be read: %w", last, metas[0].Index, err)
	}
	if err := r.Close(); err != nil {
		return fmt.Errorf("close snapshot: %w", err)
	}
	first, err := store.FirstIndex()
	if err != nil {
		return fmt.Errorf("read the log's first index: %w", err)
	}
	return store.DeleteRange(first, last)
}

// reachingSnapshots leaves out older snapshots where the log does not reach
// back from the newest: when that one can't be restored the library takes an
// older one, and without the log between the two the server would go on from a
// state that lacks what it has acknowledged.
type reachingSnapshots struct {
	raft.SnapshotStore
	log *failStop
}

// List implements raft.SnapshotStore.
func (s reachingSnapshots) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.SnapshotStore.List()
	if err != nil || len(metas) < 2 {
		return metas, err
	}
	first, err := s.log.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := s.log.LastIndex()
	if err != nil {
		return nil, err
	}
	n := 1
	for ; n < len(metas); n++ {
		if first == 0 || metas[n].Index+1 < first || last < metas[0].Index {
			break
		}
	}
	return metas[:n], nil
}
