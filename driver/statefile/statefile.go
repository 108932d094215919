// Package statefile keeps state in small JSON files that are replaced whole:
// whoever reads one sees the old state or the new one, never half of it.
package statefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// fsync is the system's, but in tests.
var fsync = (*os.File).Sync

// Write puts v into the file, on disk and under its name when it returns.
func Write(path string, v any) error {
	f, err := Temp(path)
	if err != nil {
		return err
	}
	return WriteBy(f, path, v)
}

// WriteBy is Write by a file that Temp made for it before, with room for v where
// there may be none later. It closes f.
func WriteBy(f *os.File, path string, v any) error {
	if err := put(f, path, v, fsync); err != nil {
		return err
	}
	if err := SyncDir(filepath.Dir(path)); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Base(path), err)
	}
	return nil
}

// Put puts v into the file. Other processes see it at once. Until Sync has seen to
// it a power failure leaves the old state, the new one or an empty file.
func Put(path string, v any) error {
	f, err := Temp(path)
	if err != nil {
		return err
	}
	return put(f, path, v, func(*os.File) error { return nil })
}

// Temp makes the file that is to take path's name.
func Temp(path string) (*os.File, error) {
	dir, name := filepath.Split(path)
	f, err := os.CreateTemp(dir, "."+name+"-") // mode 0600
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", name, err)
	}
	return f, nil
}

func put(f *os.File, path string, v any, sync func(*os.File) error) error {
	name := filepath.Base(path)
	b, err := json.Marshal(v)
	if err == nil {
		_, err = f.Write(append(b, '\n'))
	}
	if err == nil {
		err = sync(f)
	}
	if err := atomicfile.Commit(f, path, err); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// Read returns what is in the file. A file that is not there is os.ErrNotExist, as
// is an empty one: the machine lost its power before its first state was on disk.
func Read[T any](path string) (*T, error) {
	b, err := os.ReadFile(path)
	if err == nil && len(b) == 0 {
		err = os.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", filepath.Base(path), err)
	}
	v := new(T)
	if err := json.Unmarshal(b, v); err != nil {
		return nil, fmt.Errorf("decode %s: %w", filepath.Base(path), err)
	}
	return v, nil
}

// Sync has files of dir on disk, and their names, when it returns.
func Sync(dir string, names ...string) error {
	for _, name := range names {
		f, err := os.Open(filepath.Join(dir, name))
		if err == nil {
			err = errors.Join(fsync(f), f.Close())
		}
		if err != nil {
			return fmt.Errorf("sync %s: %w", name, err)
		}
	}
	return SyncDir(dir)
}

// SyncDir has the names in dir on disk when it returns.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(fsync(d), d.Close())
}
