// Package shared lets processes share a few numbers through a memory-mapped file. No
// process has to ask another, and the numbers survive a killed process.
package shared

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// pageBytes is the length of a file, so that it can be mapped.
const pageBytes = 4096

// ErrNoRoom is returned where the disk has no room for a change.
var ErrNoRoom = errors.New("the disk has no room for it")

// Numbers is an array of 512 int64 values, initially zero. It is safe for concurrent use.
type Numbers struct {
	at *[pageBytes / 8]atomic.Int64
}

// Open opens the numbers in a file, and makes it where there is none.
func Open(path string) (*Numbers, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // the mapping stays
	info, err := f.Stat()
	if err == nil && info.Size() < pageBytes {
		// Write zeros rather than truncate, to allocate the disk space now.
		_, err = f.WriteAt(make([]byte, pageBytes-info.Size()), info.Size())
	}
	if err != nil {
		return nil, err
	}
	mem, err := unix.Mmap(int(f.Fd()), 0, pageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", path, err)
	}
	n := &Numbers{at: (*[pageBytes / 8]atomic.Int64)(unsafe.Pointer(&mem[0]))}
	// Unmap only once nothing refers to n.
	runtime.AddCleanup(n, func(mem []byte) { _ = unix.Munmap(mem) }, mem)
	return n, nil
}

// Get returns a number.
func (n *Numbers) Get(i int) int64 { return n.at[i].Load() }

// Set sets number i to v.
func (n *Numbers) Set(i int, v int64) error { return n.catchFault(func() { n.at[i].Store(v) }) }

// Add adds v to number i.
func (n *Numbers) Add(i int, v int64) error { return n.catchFault(func() { n.at[i].Add(v) }) }

// catchFault runs change and turns a memory fault into ErrNoRoom. A copy-on-write file
// system may have no space for the changed page.
func (n *Numbers) catchFault(change func()) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			err = ErrNoRoom
		}
	}()
	change()
	runtime.KeepAlive(n)
	return nil
}
