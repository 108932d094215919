package dirstream

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/joulecloud/joule/internal/filetree"
)

// Capture copies files up to this size, and up to this sum. It only holds larger ones open, because a copy
// needs as much disk again.
const (
	smallFileBytes  = 16 << 20
	smallFilesBytes = 256 << 20
)

// Snapshot is the content that a directory had at one moment.
type Snapshot struct {
	dir     string
	entries []entry
	copies  *os.File // the copied files, one after another; nil: the directory has too many files, and is read by Pack
}

// OverwrittenError says that a file which a Snapshot only held open has changed since.
type OverwrittenError struct{ Name string }

func (e OverwrittenError) Error() string { return e.Name + " was overwritten while it was copied" }

// Capture takes a snapshot of a directory that nothing changes meanwhile. It copies small files, and those for
// which mayChange is true, into a nameless file in scratchDir. The caller must close the snapshot.
func Capture(dir, scratchDir string, mayChange func(name string) bool) (*Snapshot, error) {
	entries, err := openAll(dir)
	if errors.Is(err, errTooManyEntries) || errors.Is(err, syscall.EMFILE) {
		closeAll(entries)
		return &Snapshot{dir: dir}, nil
	}
	s := &Snapshot{dir: dir, entries: entries}
	if err == nil {
		err = s.copyFiles(scratchDir, mayChange)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Snapshot) copyFiles(scratchDir string, mayChange func(string) bool) (err error) {
	s.copies, err = os.CreateTemp(scratchDir, filetree.StagePrefix)
	if err != nil {
		return err
	}
	if err := os.Remove(s.copies.Name()); err != nil {
		return err
	}
	var offset int64
	for i, e := range s.entries {
		size := e.info.Size()
		isSmall := size <= smallFileBytes && offset+size <= smallFilesBytes
		if e.held == nil || !isSmall && !mayChange(e.name) {
			continue
		}
		if _, err := io.CopyN(s.copies, e.held, size); err != nil {
			return err
		}
		s.entries[i].copied = io.NewSectionReader(s.copies, offset, size)
		offset += size
	}
	return nil
}

// Pack writes the snapshot as Pack does, with a comment in gzip's header. If it fails, the stream isn't whole.
func (s *Snapshot) Pack(w io.Writer, comment string) error {
	return compress(w, comment, func(archive *tar.Writer) error {
		if s.copies == nil {
			return packDir(archive, s.dir, nil)
		}
		for _, e := range s.entries {
			err := packEntry(archive, e)
			if e.held != nil && e.copied == nil && wasOverwritten(e) {
				return OverwrittenError{e.name}
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func wasOverwritten(e entry) bool {
	now, err := e.held.Stat()
	return err != nil || now.Size() != e.info.Size() || !now.ModTime().Equal(e.info.ModTime())
}

// Close frees the snapshot's files.
func (s *Snapshot) Close() {
	closeAll(s.entries)
	if s.copies != nil {
		_ = s.copies.Close() // nothing reads it any more
	}
}
