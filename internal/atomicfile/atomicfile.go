// Package atomicfile replaces a file in one step. A reader sees the old content or the new
// content, and so does the program after a crash.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Write replaces path with content. The file is on disk when Write returns.
func Write(path string, content []byte, mode fs.FileMode) error {
	return Fill(path, func(f *os.File) error {
		if _, err := f.Write(content); err != nil {
			return err
		}
		return f.Chmod(mode)
	})
}

// Fill replaces path with what fill writes into a temporary file of mode 0600. If fill fails, path
// stays as it was. The file is on disk when Fill returns.
func Fill(path string, fill func(*os.File) error) error {
	temp, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return err
	}
	return FillVia(temp, path, fill)
}

// FillVia is Fill with a temporary file that the caller has created in path's directory.
func FillVia(temp *os.File, path string, fill func(*os.File) error) error {
	err := fill(temp)
	if err == nil {
		err = temp.Sync()
	}
	if err := Commit(temp, path, err); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// Commit closes temp and renames it to path, without waiting for the disk. If writeErr isn't nil
// or a step fails, it removes temp instead.
func Commit(temp *os.File, path string, writeErr error) error {
	err := errors.Join(writeErr, temp.Close())
	if err == nil {
		err = os.Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	return nil
}

// SyncDir writes a directory's list of names to disk. Windows has no call for that.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
