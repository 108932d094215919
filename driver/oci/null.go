package oci

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// nullStreams returns an empty input and an output that discards, for a container that has
// no others. Neither is the host's /dev/null: runtimes chown their standard streams to the
// container's user, and crun 1.8 makes no exception for that device.
func nullStreams(dir string) (in, out *os.File, err error) {
	if null, err := privateNull(dir); err == nil {
		return null, null, nil
	}
	return nullPipes() // dir is mounted nodev, or we may not make devices
}

// privateNull makes a null device in dir, opens it and removes its name. It is better than
// a pipe, since some programs take a pipe on stdin for their input.
func privateNull(dir string) (*os.File, error) {
	path := filepath.Join(dir, "null-"+rand.Text())
	if err := unix.Mknod(path, unix.S_IFCHR, int(unix.Mkdev(1, 3))); err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(path) }()
	if err := os.Chmod(path, 0o666); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// nullPipes returns a pipe without a writer, and one that this process drains.
func nullPipes() (in, out *os.File, err error) {
	in, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	_ = writer.Close()
	reader, out, err := os.Pipe()
	if err != nil {
		return nil, nil, errors.Join(err, in.Close())
	}
	go func() {
		defer func() { _ = reader.Close() }()
		_, _ = io.Copy(io.Discard, reader)
	}()
	return in, out, nil
}
