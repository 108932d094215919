package testkit

import (
	"os"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WantPurged checks that open drops a file from the page cache. It lengthens the file first,
// by more than any read-ahead, and looks at its last page.
func WantPurged(t *testing.T, path string, open func()) {
	t.Helper()
	const length = 64 << 20
	file := Must(os.OpenFile(path, os.O_RDWR, 0))
	defer func() { NoError(t, file.Close()) }()
	var fileSystem unix.Statfs_t
	NoError(t, unix.Fstatfs(int(file.Fd()), &fileSystem))
	if fileSystem.Type == unix.TMPFS_MAGIC {
		t.Skip("needs a temporary directory on a disk")
	}
	Must(file.WriteAt(make([]byte, os.Getpagesize()), length))

	open()

	page := Must(unix.Mmap(int(file.Fd()), length, os.Getpagesize(), unix.PROT_READ, unix.MAP_SHARED))
	defer func() { NoError(t, unix.Munmap(page)) }()
	var state byte
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&page[0])), uintptr(len(page)), uintptr(unsafe.Pointer(&state)))
	if errno != 0 || state&1 != 0 {
		t.Errorf("%s is still in the page cache (mincore: %d)", path, errno)
	}
}
