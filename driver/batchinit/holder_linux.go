package batchinit

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/volume"
)

const (
	// A pause copies files up to this size, and up to this sum. It only opens larger ones.
	smallFileBytes  = 16 << 20
	smallFilesBytes = 256 << 20
	// heldFilesMax lies below the usual limit of 1,024 open files.
	heldFilesMax = 900
)

// holder keeps the data of a pause's changed files, so that they can be hashed and sent after the pause.
type holder struct {
	*moment
	written     map[string]bool // the paths that the command has open for writing
	opened      []*os.File
	copies      *os.File // whole files, one after another
	copiedBytes int64
	staged      *os.File // the objects with the new pieces of the files that were hashed in the pause
}

func (m *moment) newHolder() (_ *holder, err error) {
	h := &holder{moment: m, written: map[string]bool{}}
	h.copies, err = h.createNameless()
	if err == nil {
		h.staged, err = h.createNameless()
	}
	if err != nil {
		h.close()
	}
	return h, err
}

func (h *holder) createNameless() (*os.File, error) {
	f, err := os.CreateTemp(h.TaskDir, stateFile)
	if err != nil {
		return nil, err
	}
	h.opened = append(h.opened, f)
	return f, os.Remove(f.Name())
}

func (h *holder) close() {
	for _, f := range h.opened {
		_ = f.Close() // nothing reads it any more
	}
}

func (h *holder) findWriters() {
	for name, flags := range h.openFiles() {
		if flags&unix.O_ACCMODE != unix.O_RDONLY {
			h.written[name] = true
		}
	}
}

// hold is a volume.Hold. A large file that is likely to change is copied if it belongs to a checkpoint, which is quick.
// In a volume it is hashed at once, because a database may have no room for a copy, and has few new pieces.
func (h *holder) hold(w *workingCopy, name string, info fs.FileInfo) (io.Reader, error) {
	isResult := w.mount.Mode == volume.Results
	inTask := path.Join(w.mount.Path, name)
	if isResult {
		inTask = "/" + name
	}
	isSmall := info.Size() <= smallFileBytes && h.copiedBytes+info.Size() <= smallFilesBytes
	mayChange := h.mapped.has(info) || h.written[inTask] || h.history.Overwritten[inTask] || h.history.WasOverwritten
	staysOpen := !isSmall && !mayChange && len(h.opened) < heldFilesMax
	if !staysOpen && !isSmall && !isResult {
		return nil, nil
	}
	f, err := os.Open(filepath.Join(w.Dir, name))
	if err != nil {
		return nil, err
	}
	if staysOpen {
		h.opened = append(h.opened, f)
		return heldFile{f, inTask, info}, nil
	}
	defer func() { _ = f.Close() }()
	copied := io.NewSectionReader(h.copies, h.copiedBytes, info.Size())
	h.copiedBytes += info.Size()
	_, err = io.CopyN(h.copies, f, info.Size())
	return copied, err
}

func (h *holder) sendStaged(out io.Writer) error {
	if _, err := h.staged.Seek(0, io.SeekStart); err != nil {
		return err
	}
	_, err := io.Copy(out, h.staged)
	return err
}

// heldFile reads a file that was opened in a pause. The command may rename or delete it, but not write it.
type heldFile struct {
	file   *os.File
	name   string
	paused fs.FileInfo
}

func (f heldFile) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	now, statErr := f.file.Stat()
	if statErr != nil || now.Size() != f.paused.Size() || !now.ModTime().Equal(f.paused.ModTime()) {
		return 0, errors.Join(dirstream.OverwrittenError{Name: f.name}, statErr)
	}
	return n, err
}
