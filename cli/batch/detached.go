package batch

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/dirstream"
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

// StageCheckpoint copies a local checkpoint to stage/checkpoint, and its newest /out to stage/out. If it has no copy of /out,
// the error is fs.ErrNotExist.
func StageCheckpoint(dir, stage string) error {
	if _, err := os.Stat(filepath.Join(dir, localdirs.SavedOutFile)); err != nil {
		return err
	}
	return new(localdirs.Record).Stage(dir, []string{localdirs.SavedOutFile}, stage)
}

// PruneCheckpoint removes the previous checkpoint's entries that the current one lacks, and its copy of /out.
func PruneCheckpoint(dir string, previous, current []string) error {
	inventory := localdirs.TakeInventory(dir, append(slices.Clip(previous), localdirs.SavedOutFile, localdirs.NewSavedOutFile))
	return inventory.Replace(dir, current)
}

// SaveOut stores the named entries of the directory out as a copy of /out that the next run starts with, whatever its --out is.
func SaveOut(dir, out string, names []string) error {
	fresh := filepath.Join(dir, localdirs.NewSavedOutFile)
	if err := localdirs.PackOut(fresh, out, names); err != nil {
		return err
	}
	return os.Rename(fresh, filepath.Join(dir, localdirs.SavedOutFile))
}
