// Package dirstream sends a directory as one stream: a tar archive in gzip, whose checksum tells
// a whole stream from one that broke off.
package dirstream

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// The most that one stream may hold.
const (
	MaxBytes   = 256 << 30
	MaxEntries = 1_000_000
)

// ErrTooLarge is returned for a directory beyond MaxBytes or MaxEntries.
var ErrTooLarge = fmt.Errorf("more than %d GiB or %d files", MaxBytes>>30, MaxEntries)

// quota counts a stream's entries against the limits.
type quota struct{ bytes, entries int64 }

func (q *quota) add(size int64) error {
	q.entries++
	if q.entries > MaxEntries || size < 0 || size > MaxBytes-q.bytes {
		return ErrTooLarge
	}
	q.bytes += size
	return nil
}

// walk visits the files, directories and symbolic links below dir. It skips sockets, pipes and
// devices, which have no content.
func walk(dir string, visit func(name string, info fs.FileInfo) error) error {
	var q quota
	top := dir + string(filepath.Separator) // follows dir if that is a link
	return filepath.Walk(top, func(path string, info fs.FileInfo, err error) error {
		switch {
		case err != nil, path == top, info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0:
			return err
		case info.IsDir() && strings.HasPrefix(info.Name(), stagePrefix):
			return filepath.SkipDir
		}
		name, err := filepath.Rel(dir, path)
		if err := errors.Join(err, q.add(info.Size())); err != nil {
			return err
		}
		return visit(name, info)
	})
}

// Fingerprint hashes the names, sizes and times of what Pack would send. It fails for a
// directory that is too large, without reading any file.
func Fingerprint(dir string) (string, error) {
	h := sha256.New()
	err := walk(dir, func(name string, info fs.FileInfo) error {
		_, err := fmt.Fprintf(h, "%q %d %d\n", name, info.Size(), info.ModTime().UnixNano())
		return err
	})
	return fmt.Sprintf("%x", h.Sum(nil)), err
}

// Pack writes the contents of dir to w.
func Pack(w io.Writer, dir string) error {
	buffered := bufio.NewWriterSize(w, 32<<10)
	zipped, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // fails only for an unknown level
	archive := tar.NewWriter(zipped)
	err := walk(dir, func(name string, info fs.FileInfo) (err error) {
		h := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), Typeflag: tar.TypeDir, Format: tar.FormatPAX}
		switch path := filepath.Join(dir, name); {
		case info.Mode().IsRegular():
			return packFile(archive, h, path)
		case !info.IsDir():
			h.Typeflag = tar.TypeSymlink
			if h.Linkname, err = os.Readlink(path); err != nil {
				return err
			}
		}
		return archive.WriteHeader(h)
	})
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), zipped.Close(), buffered.Flush())
}

// packFile takes the size from the open file, because a running program may have renamed
// another file to this path since the walk saw it.
func packFile(archive *tar.Writer, h *tar.Header, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	h.Typeflag, h.Size, h.ModTime = tar.TypeReg, info.Size(), info.ModTime()
	if err := archive.WriteHeader(h); err != nil {
		return err
	}
	if _, err = io.CopyN(archive, f, h.Size); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s shrank while it was read", path)
	}
	return err
}
