package batch

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
)

// A detached run's local checkpoint travels in a volume. Its directory has the same form as an attached run's, so that
// either kind of run can resume the other.

// ErrOutNotSaved marks a fetch that may have replaced a local checkpoint, but not its copy of /out.
var ErrOutNotSaved = errors.New("the local checkpoint may lack its copy of /out")

// IsSavedOut reports whether a name in a local checkpoint is one of Joule's own, such as its copy of /out, and so isn't part of /checkpoint.
func IsSavedOut(name string) bool { return localdirs.IsOwn(name) }

// CheckpointNames lists the entries of a local checkpoint that come back unless the task deletes them.
func CheckpointNames(dir string) (names []string, _ error) {
	_, err := dirstream.Survey(dir, func(name string, _ fs.FileInfo) {
		target, notLink := os.Readlink(filepath.Join(dir, name))
		if !IsSavedOut(name) && (notLink != nil || filetree.IsInner(name, filepath.ToSlash(target))) {
			names = append(names, name)
		}
	})
	return names, err
}

// StageCheckpoint copies a local checkpoint to stage/checkpoint, and its /out to stage/out. If it has no copy of /out,
// the error is fs.ErrNotExist.
func StageCheckpoint(dir, stage string) error {
	archive, err := os.OpenInRoot(dir, localdirs.SavedOutFile) // a host may have made it a link
	if err != nil {
		return err
	}
	defer func() { _ = archive.Close() }()
	if err := unpackNew(archive, filepath.Join(stage, bucket.Out)); err != nil {
		return err
	}
	packed := packing(dir, []string{localdirs.SavedOutFile, localdirs.NewSavedOutFile, localdirs.ResultsFile})
	defer func() { _ = packed.Close() }()
	return unpackNew(packed, filepath.Join(stage, bucket.Checkpoint))
}

func unpackNew(archive io.Reader, dir string) error {
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	_, err := dirstream.UnpackFromTask(archive, dir, filepath.Base(dir), nil)
	return err
}

func packing(dir string, omit []string) io.ReadCloser {
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(dirstream.PackExcept(w, dir, omit)) }()
	return r
}

// PruneCheckpoint removes the previous checkpoint's entries that the current one lacks, and its copy of /out.
func PruneCheckpoint(dir string, previous, current []string) error {
	inventory := localdirs.TakeInventory(dir, append(slices.Clip(previous), localdirs.SavedOutFile, localdirs.NewSavedOutFile))
	return inventory.Replace(dir, current)
}

// SaveOut stores the named entries of the directory out as a local checkpoint's copy of /out.
func SaveOut(dir, out string, names []string) error {
	isNamed := filetree.OneOf(names)
	others, err := findOmitted(out, func(name string) bool { return !isNamed(name) })
	packed := packing(out, append(others, localdirs.NewSavedOutFile)) // out may be dir
	fresh := filepath.Join(dir, localdirs.NewSavedOutFile)
	if err := errors.Join(err, writeArchive(fresh, packed), packed.Close()); err != nil {
		return err
	}
	return os.Rename(fresh, filepath.Join(dir, localdirs.SavedOutFile))
}
