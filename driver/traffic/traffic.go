// Package traffic keeps a task's byte counts in a file in its directory. Relays and hostd add
// to them at the same time, and the counts survive when these processes end.
package traffic

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/shared"
)

const file = "traffic" // in the task's directory

// The numbers in it.
const (
	fromUsers = iota
	toUsers
	direct
)

// Counter counts one task's bytes. It is safe for concurrent use.
type Counter struct{ n *shared.Numbers }

// Open opens the counter of the task in dir.
func Open(dir string) (*Counter, error) {
	n, err := shared.Open(filepath.Join(dir, file))
	if err != nil {
		return nil, fmt.Errorf("count users' bytes: %w", err)
	}
	return &Counter{n}, nil
}

// FromUsers counts what users sent.
func (c *Counter) FromUsers(bytes int) error { return c.n.Add(fromUsers, int64(bytes)) }

// ToUsers counts what users were sent.
func (c *Counter) ToUsers(bytes int) error { return c.n.Add(toUsers, int64(bytes)) }

// Direct counts bytes that the task exchanged with the internet without the relay.
func (c *Counter) Direct(bytes uint64) error { return c.n.Add(direct, int64(bytes)) }

// Total returns all bytes counted, in both directions.
func (c *Counter) Total() uint64 {
	return uint64(c.n.Get(fromUsers) + c.n.Get(toUsers) + c.n.Get(direct))
}

// Read returns the bytes from and to the users of the task in dir; zero if it has had none.
func Read(dir string) (from, to uint64, err error) {
	f, err := os.Open(filepath.Join(dir, file))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = f.Close() }()
	var b [16]byte
	n, err := f.ReadAt(b[:], 0)
	if n == 0 && errors.Is(err, io.EOF) { // a relay is creating the file
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read users' bytes: %w", err)
	}
	return binary.NativeEndian.Uint64(b[8*fromUsers:]), binary.NativeEndian.Uint64(b[8*toUsers:]), nil
}
