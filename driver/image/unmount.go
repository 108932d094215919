package image

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/driver/unmount"
)

// Unmount removes a task's root and all that the task wrote in it. That there is
// none is no error.
func (s *Store) Unmount(id string) error {
	s.mu.Lock()
	rec := s.roots[id]
	s.mu.Unlock()
	if rec == nil {
		return nil
	}
	s.disown(id)
	dir, run := s.rootDir(id), s.runDir(id)
	if err := unmount.Below(run); err != nil {
		return fmt.Errorf("unmount root %q: %w", id, err)
	}
	_ = os.Remove(filepath.Join(run, "bundle", "config.json")) // a GPU task's, if hostd was killed during its start
	if err := removeUnmounted(run); err != nil {
		return fmt.Errorf("remove root %q: %w", id, err)
	}
	s.returnKept(rec)
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove root %q: %w", id, err)
	}
	freeIDs(s.idsDir(), dir, rec.IDs)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.roots, id)
	for _, id := range append([]string{rec.Image}, rec.Models...) {
		if im := s.images[id]; im != nil {
			s.touch(im)
		}
	}
	return nil
}

// removeUnmounted removes directories and empty files only: should something
// still be mounted there, nothing in it is lost.
func removeUnmounted(dir string) error {
	var dirs []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case d.IsDir():
			dirs = append(dirs, path)
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() || info.Size() != 0 {
			return fmt.Errorf("%q is not a mount point", path)
		}
		return os.Remove(path)
	})
	if err != nil {
		return err
	}
	for _, d := range slices.Backward(dirs) {
		if err := unix.Rmdir(d); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("rmdir %q: %w", d, err)
		}
	}
	return nil
}

// loadRoots takes in the roots that an earlier process made.
func (s *Store) loadRoots() error {
	entries, err := os.ReadDir(s.path(rootsDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		rec, err := statefile.Read[rootRecord](s.path(rootsDir, e.Name(), rootFile))
		if err != nil || rec.ID != e.Name() {
			// Its making was cut off before anything was mounted.
			rec = &rootRecord{Version: cacheVersion, ID: e.Name()}
		}
		s.roots[e.Name()] = rec
		if err := s.own(rec); err != nil { // its task may be gone, and the directory with it
			s.log.Warn("what Nomad gives a task can't be made the task's own", "id", rec.ID, "error", err)
		}
	}
	return nil
}

// Sweep unmounts and removes every root that no task has any more.
func (s *Store) Sweep(has func(id string) bool) error {
	s.mu.Lock()
	var ids []string
	for id := range s.roots {
		ids = append(ids, id)
	}
	s.mu.Unlock()
	var errs []error
	for _, id := range ids {
		if !has(id) {
			s.log.Warn("root of a task that is no more is removed", "id", id)
			errs = append(errs, s.Unmount(id))
		}
	}
	return errors.Join(errs...)
}
