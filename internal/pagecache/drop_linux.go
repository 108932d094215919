package pagecache

import (
	"os"

	"golang.org/x/sys/unix"
)

// drop removes a file's clean pages from the page cache.
func drop(f *os.File) error {
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}
