package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
)

// unfilledMarker is a file that marks a volume as incomplete, in case a start is
// interrupted.
const unfilledMarker = ".joule-unfilled"

// volumeCopier copies a directory of an image into the volume that is mounted over it.
type volumeCopier struct {
	ctx      context.Context
	from, to *os.Root // confined, since images and tasks may put symlinks there
	root     *oci.Root
	left     int64 // bytes that may still be copied
}

// fillVolumes copies into each new volume the image's files at its mount point, as Docker
// does. root is the task's mounted root.
func fillVolumes(ctx context.Context, req *hostapi.StartRequest, c *Isolation, root *oci.Root) error {
	most := c.DiskMax
	if req.DiskLimit > 0 {
		most = min(most, req.DiskLimit<<20)
	}
	for _, v := range req.Volumes {
		if !v.Fill {
			continue
		}
		m, err := c.volume(req, v)
		if err == nil {
			err = fillVolume(ctx, root, v.TaskPath, m, most)
		}
		if err != nil {
			return fmt.Errorf("volumes: give %q what the image has there: %w", v.TaskPath, err)
		}
	}
	return nil
}

func fillVolume(ctx context.Context, root *oci.Root, target string, m oci.Mount, most int64) error {
	image, err := os.OpenRoot(root.Dir)
	if err != nil {
		return err
	}
	defer func() { _ = image.Close() }()
	from, err := image.OpenRoot(strings.TrimPrefix(path.Clean(target), "/"))
	if err != nil {
		return nil // there is no such directory in it
	}
	defer func() { _ = from.Close() }()
	dir, err := nofollow.Open(m.Below, m.Source, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	names, err := dir.Readdirnames(0)
	if err != nil || len(names) > 0 && !slices.Contains(names, unfilledMarker) {
		return err // it has something already
	}
	to, err := os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()))
	if err != nil {
		return err
	}
	defer func() { _ = to.Close() }()
	// The marker goes last, so that an interruption here leaves the volume marked or empty.
	names = slices.DeleteFunc(names, func(name string) bool { return name == unfilledMarker })
	for _, name := range append(names, unfilledMarker) {
		if err := to.RemoveAll(name); err != nil {
			return err
		}
	}
	if err := to.WriteFile(unfilledMarker, nil, 0o600); err != nil {
		return err
	}
	f := &volumeCopier{ctx: ctx, from: from, to: to, root: root, left: most}
	if err := fs.WalkDir(from.FS(), ".", f.entry); err != nil {
		return err
	}
	return to.Remove(unfilledMarker)
}

// entry copies one file, directory or link with its owner and mode.
func (f *volumeCopier) entry(name string, d fs.DirEntry, err error) error {
	if err = errors.Join(err, context.Cause(f.ctx)); err != nil {
		return err
	}
	info, err := f.from.Lstat(name)
	if err != nil {
		return err
	}
	f.left -= info.Size()
	if f.left < 0 {
		return errors.New("it is more than the task may hold of the disk")
	}
	switch info.Mode().Type() {
	case fs.ModeDir:
		if name != "." {
			err = f.to.Mkdir(name, 0o700)
		}
	case fs.ModeSymlink:
		var to string
		if to, err = f.from.Readlink(name); err == nil {
			err = f.to.Symlink(to, name)
		}
	case 0:
		err = f.file(name)
	default:
		return nil // sockets and devices are of no use in a volume
	}
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if err := f.to.Lchown(name, int(f.root.InTask(owner.Uid)), int(f.root.InTask(owner.Gid))); err != nil {
		return err
	}
	if info.Mode().Type() == fs.ModeSymlink {
		return nil
	}
	return f.to.Chmod(name, info.Mode()&(fs.ModePerm|fs.ModeSticky))
}

func (f *volumeCopier) file(name string) error {
	in, err := f.from.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()
	out, err := f.to.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
