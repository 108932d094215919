package localdirs

import (
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
)

// copyID is the end of an archive, where gzip has its checksum and length. It is zero for none.
type copyID [8]byte

func (s Shared) idOfArchive(name string) (id copyID) {
	f, err := os.OpenInRoot(s.checkpoint, name)
	if err != nil {
		return id
	}
	defer func() { _ = f.Close() }()
	_, _ = f.Seek(-int64(len(id)), io.SeekEnd) // a damaged one may be shorter
	_, _ = f.Read(id[:])
	return id
}

// WriteArchive stores a host's archive unread. It replaces a link that a host may have put under that name.
func WriteArchive(file string, archive io.Reader) error {
	_ = os.Remove(file) // if it stays, the next call fails
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(f, io.LimitReader(archive, dirstream.MaxBytes+1))
	if n > dirstream.MaxBytes {
		err = dirstream.ErrTooLarge
	}
	if err == nil { // the archive replaces an earlier one, so a power cut would otherwise lose both
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// packing returns the archive of a directory. The caller closes it.
func packing(dir string, omit []string) io.ReadCloser {
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(dirstream.PackExcept(w, dir, omit)) }()
	return r
}

// packingOnly returns an archive with the named entries of a directory, if their parents are named too. The caller closes it.
func packingOnly(dir string, names []string) (io.ReadCloser, error) {
	isNamed := filetree.OneOf(names)
	others := []string{NewSavedOutFile} // the archive may be written there
	isOther := func(name string) bool {
		if !isNamed(name) {
			others = append(others, name)
		}
		return !isNamed(name)
	}
	if err := filetree.Walk(dir, isOther, func(filetree.Entry) error { return nil }); err != nil {
		return nil, err
	}
	return packing(dir, others), nil
}

// PackOut writes an archive with the named entries of the directory out.
func PackOut(file, out string, names []string) error {
	packed, err := packingOnly(out, names)
	if err != nil {
		return err
	}
	return errors.Join(WriteArchive(file, packed), packed.Close())
}

// UnpackOut unpacks a checkpoint's archives into dir. Of several versions of a file it takes the newest, because a run's
// archive also has the files that it has only carried.
func (r *Record) UnpackOut(checkpoint string, archives []string, dir string) error {
	keepNewer := func(stage string, names []string) ([]string, error) {
		earlier, later := TakeInventory(dir, names), TakeInventory(stage, names)
		return earlier.newerThan(later).Names(), removeOtherTypes(dir, earlier, later)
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
	if !r.MayHaveNewerResults() {
		return nil
	}
	return r.copyNewerResults(dir)
}

// removeOtherTypes makes room where one run has made a directory, and another run a file of the same name.
func removeOtherTypes(dir string, earlier, later Inventory) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	laterByName := later.byName()
	for _, entry := range earlier {
		if name := string(entry.Name); entry.Type.IsDir() != laterByName[name].Type.IsDir() {
			err = errors.Join(err, root.RemoveAll(name))
		}
	}
	return errors.Join(err, root.Close())
}

// copyNewerResults replaces the files in dir that a finished run has replaced in --out. Otherwise a run that appends to
// such a file would undo what that run has written there (rule R3).
func (r *Record) copyNewerResults(dir string) error {
	// Only what a fetch has written may be sent. Otherwise a host could get any file of --out by giving an older one its name.
	newer := r.replacedResults().Only(r.NewerResults(dir)).Names()
	var names []string
	for _, name := range newer {
		for ; name != path.Dir(name); name = path.Dir(name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	packed, err := packingOnly(r.Run.Out, names)
	if err != nil {
		return err
	}
	isNewer := filetree.OneOf(newer)
	skipLinks := func(stage string, names []string) ([]string, error) { // a parent may have become one
		entries := TakeInventory(stage, names)
		return slices.DeleteFunc(entries, func(n Noted) bool { return n.Type.IsDir() || isNewer(string(n.Name)) }).Names(), nil
	}
	got, err := dirstream.UnpackFromTask(packed, dir, bucket.Out, skipLinks)
	r.Run.Results.Refresh(r.Run.Out, got.Names) // or the run would seem to have written them
	r.Run.Kept.Forget(got.Names)                // the run has their newest versions now
	return errors.Join(err, packed.Close())
}

// Stage copies a checkpoint to stage/checkpoint, and the /out in its archives to stage/out.
func (r *Record) Stage(checkpoint string, archives []string, stage string) error {
	out, files := filepath.Join(stage, bucket.Out), filepath.Join(stage, bucket.Checkpoint)
	if err := errors.Join(os.Mkdir(out, 0o777), os.Mkdir(files, 0o777)); err != nil {
		return err
	}
	if err := r.UnpackOut(checkpoint, archives, out); err != nil {
		return err
	}
	packed := packing(checkpoint, []string{StateDir, SavedOutFile, NewSavedOutFile, ResultsFile})
	defer func() { _ = packed.Close() }()
	_, err := dirstream.UnpackFromTask(packed, files, bucket.Checkpoint, nil)
	return err
}
