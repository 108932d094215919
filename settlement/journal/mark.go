package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
)

// The marks are small files that each name a block up to which the journal is on
// disk.
const (
	syncedName = "synced" // and the log may have let go of them
	// flushedName comes before the segments in the alphabet, so that most copies
	// of a journal that grows are not behind their own mark.
	flushedName = "flushed"
	markSize    = 12
)

// mark is an open one.
type mark struct {
	f   File
	seq uint64 // what it says, if this journal wrote it
}

func openMark(fs FS, dir, name string) (mark, error) {
	f, err := fs.Update(filepath.Join(dir, name))
	if err != nil {
		return mark{}, fmt.Errorf("open journal's mark: %w", err)
	}
	return mark{f: f}, nil
}

// readMark returns the block that a mark names; 0 if that is not known.
func readMark(fs FS, dir, name string) (uint64, error) {
	b, err := fs.ReadFile(filepath.Join(dir, name))
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read journal's mark: %w", err)
	}
	if len(b) != markSize || crc32.Checksum(b[:8], castagnoli) != binary.LittleEndian.Uint32(b[8:]) {
		return 0, nil // torn: it is no more than a mark
	}
	return binary.LittleEndian.Uint64(b), nil
}

// renewTornMark syncs the journal if its mark was written but can't be read. Until the next
// snapshot, a start would otherwise take any damage for a torn tail, and cut off all that follows.
func (j *Journal) renewTornMark() error {
	size, err := j.synced.f.Size()
	if err != nil || size == 0 {
		return err
	}
	seq, err := readMark(j.fs, j.dir, syncedName)
	if err != nil || seq > 0 {
		return err
	}
	return j.Sync()
}

// write returns when the mark is on disk: with an older one, damage to a synced
// block would pass for a torn tail.
func (m *mark) write(seq uint64) error {
	b := binary.LittleEndian.AppendUint64(nil, seq)
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	_, err := m.f.WriteAt(b, 0)
	if err == nil {
		err = m.f.Sync()
	}
	if err != nil {
		return fmt.Errorf("write journal's mark: %w", err)
	}
	m.seq = seq
	return nil
}

func (m *mark) close() error {
	if m.f == nil {
		return nil
	}
	defer func() { m.f = nil }()
	return m.f.Close()
}
