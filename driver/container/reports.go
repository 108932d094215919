package container

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
)

// A pool member with a report_dir writes lines there for the servers, and reads its pool's memo
// from memoTarget.
const (
	memoName   = "memo" // in the task's directory
	memoTarget = "/run/joule/memo"

	// ReportBytesMax bounds a line that a task reports, and a memo.
	ReportBytesMax = 255
)

// memoFile makes the file, and returns its mount.
func memoFile(dir string) (oci.Mount, error) {
	path := filepath.Join(dir, memoName)
	return oci.Mount{Source: path, Target: memoTarget, ReadOnly: true}, writeWorldReadable(path, "\n")
}

// WriteMemoFile shows the task in dir its pool's memo, padded so that nothing of the old one remains.
func WriteMemoFile(dir, memo string) error {
	return overwrite(dir, memoName, fmt.Sprintf("%-*s\n", ReportBytesMax, memo))
}

// ErrNoReport is returned for a file that ReadReport refuses to read.
var ErrNoReport = errors.New("must be a regular file that everybody may read, on a tmpfs such as /dev/shm")

// ReadReport returns the first line of a regular file in a task, or its beginning if that is
// longer than any report. A line without its end is an error, since the task may be writing it.
func ReadReport(pid func() (int, error), path string) (string, error) {
	n, err := pid()
	if err != nil {
		return "", err
	}
	// Opening a FIFO or a device could block, so the file's type is checked first.
	found, err := nofollow.Within(fmt.Sprintf("/proc/%d/root", n), path, unix.O_PATH)
	if err != nil {
		return "", err
	}
	defer func() { _ = found.Close() }()
	if _, err := pid(); err != nil { // the pid may have been reused
		return "", err
	}
	// hostd reads as root, so a link must not lead it to a file that is closed to the task.
	var fs unix.Statfs_t
	if info, err := found.Stat(); err != nil || !info.Mode().IsRegular() || info.Mode()&0o004 == 0 ||
		unix.Fstatfs(int(found.Fd()), &fs) != nil || fs.Type != unix.TMPFS_MAGIC {
		return "", ErrNoReport
	}
	f, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", found.Fd()), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	line, err := bufio.NewReaderSize(f, 2*ReportBytesMax).ReadSlice('\n')
	if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
		return "", err
	}
	return string(line), nil
}
