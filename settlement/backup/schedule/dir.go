package schedule

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// Dir is a Store in a directory. It doesn't create the directory, so that a missing mount shows.
type Dir struct {
	Path   string
	Server string // names the partial file, so the next backup replaces what a crash has left; "": a random name

	// Memory is a file on the server's own disk, in which Check notes that it has marked the directory.
	// "": the directory isn't marked or checked.
	Memory string
}

// markName is the file that tells the directory from a bare mount point.
const markName = ".joule-store"

// Check marks the directory when it first sees it. From then on it refuses one without the mark.
func (d Dir) Check() error {
	if d.Memory == "" {
		return nil
	}
	mark := filepath.Join(d.Path, markName)
	marked, _ := os.ReadFile(d.Memory) // missing until the first mark
	_, err := os.Stat(mark)
	switch {
	case string(marked) == d.Path && errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%s is gone: is the directory's mount missing? If the directory is the right one, create that file", mark)
	case string(marked) == d.Path:
		return err
	case err != nil:
		if err := (Dir{Path: d.Path}).Put(context.Background(), markName, strings.NewReader("Joule stores nothing here without this file.\n")); err != nil {
			return err
		}
	}
	return os.WriteFile(d.Memory, []byte(d.Path), 0o600)
}

// Put implements Store.
func (d Dir) Put(_ context.Context, name string, r io.Reader) error {
	if err := d.Check(); err != nil {
		return err
	}
	partial := filepath.Join(d.Path, ".joule-"+cmp.Or(d.Server, rand.Text())+".partial")
	_ = os.Remove(partial) // O_EXCL reports it if it stays
	f, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return atomicfile.FillVia(f, filepath.Join(d.Path, name), func(f *os.File) error {
		_, err := io.Copy(f, r)
		return err
	})
}

// Open implements Store.
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(filepath.Join(d.Path, name))
}

// List implements Store.
func (d Dir) List(context.Context) (names []string, _ error) {
	entries, err := os.ReadDir(d.Path)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// Delete implements Store.
func (d Dir) Delete(_ context.Context, name string) error {
	return os.Remove(filepath.Join(d.Path, name))
}
