package localdirs

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
)

// WriteArchive stores a host's archive unread. It replaces a link that a host may have put under that name.
func WriteArchive(path string, archive io.Reader) error {
	_ = os.Remove(path) // if it stays, the next call fails
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(f, io.LimitReader(archive, dirstream.MaxBytes+1))
	if n > dirstream.MaxBytes {
		err = dirstream.ErrTooLarge
	}
	return errors.Join(err, f.Close())
}

// packing returns the archive of a directory. The caller closes it.
func packing(dir string, omit []string) io.ReadCloser {
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(dirstream.PackExcept(w, dir, omit)) }()
	return r
}

// PackOut writes an archive with the named entries of the directory out.
func PackOut(path, out string, names []string) error {
	isNamed := filetree.OneOf(names)
	others := []string{NewSavedOutFile} // path may have this name in out
	isOther := func(name string) bool {
		if !isNamed(name) {
			others = append(others, name)
		}
		return !isNamed(name)
	}
	if err := filetree.Walk(out, isOther, func(filetree.Entry) error { return nil }); err != nil {
		return err
	}
	packed := packing(out, others)
	return errors.Join(WriteArchive(path, packed), packed.Close())
}

// UnpackOut unpacks a checkpoint's archives into dir. Of several versions of a file it takes the newest, because a run's
// archive also has the files that it has only carried.
func UnpackOut(checkpoint string, archives []string, dir string) error {
	keepNewer := func(stage string, names []string) ([]string, error) {
		return TakeInventory(dir, names).newerThan(TakeInventory(stage, names)).Names(), nil
	}
	for _, name := range archives {
		archive, err := os.OpenInRoot(checkpoint, name) // a host may have made it a link
		if err != nil {
			return err
		}
		_, err = dirstream.UnpackFromTask(archive, dir, bucket.Out, keepNewer)
		if err := errors.Join(err, archive.Close()); err != nil {
			return err
		}
	}
	return nil
}

// Stage copies a checkpoint to stage/checkpoint, and the /out in its archives to stage/out.
func Stage(checkpoint string, archives []string, stage string) error {
	out, files := filepath.Join(stage, bucket.Out), filepath.Join(stage, bucket.Checkpoint)
	if err := errors.Join(os.Mkdir(out, 0o777), os.Mkdir(files, 0o777)); err != nil {
		return err
	}
	if err := UnpackOut(checkpoint, archives, out); err != nil {
		return err
	}
	packed := packing(checkpoint, []string{StateDir, SavedOutFile, NewSavedOutFile, ResultsFile})
	defer func() { _ = packed.Close() }()
	_, err := dirstream.UnpackFromTask(packed, files, bucket.Checkpoint, nil)
	return err
}
