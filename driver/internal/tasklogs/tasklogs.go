// Package tasklogs carries a task's output to Nomad's log collector, so that the task never waits for
// a collector that has died or stopped reading (rule N2).
//
// The task writes to a pipe, and its shim copies that to the collector's FIFO. If nobody reads the FIFO,
// the shim appends to the collector's log file instead, up to a limit. It counts what it drops beyond that.
package tasklogs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nofollow"
)

// droppedFile is in the shim's directory. It is written in place, so that it also counts on a full disk.
const droppedFile = "dropped"

// Logs are the output streams of one task.
type Logs struct {
	streams  []*stream
	patience time.Duration // see stallAfter

	mu      sync.Mutex
	counter *os.File
	dropped uint64
}

// New returns logs without a stream, which count their losses in a shim's directory.
func New(dir string) (*Logs, error) {
	counter, err := os.Create(filepath.Join(dir, droppedFile))
	if err != nil {
		return nil, err
	}
	l := &Logs{patience: stallAfter, counter: counter}
	// This write allocates the counter's block, while the disk still has room.
	l.drop(0)
	return l, nil
}

func (l *Logs) drop(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropped += uint64(bytes)
	_, _ = l.counter.WriteAt(binary.LittleEndian.AppendUint64(nil, l.dropped), 0) // the task must go on anyway
}

// Dropped returns how many bytes of output the shim of a directory has dropped. Shims of release 0.7 drop none.
func Dropped(dir string) uint64 {
	counter, err := os.ReadFile(filepath.Join(dir, droppedFile))
	if err != nil || len(counter) != 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(counter)
}

// Add starts copying to a FIFO below root. It returns the task's end of the stream, which the caller closes.
//
// The task's user gets that end, since programs such as nginx open /dev/stdout by name. It gets the FIFO too,
// because other tasks' mounts would show root's file as their own root's.
func (l *Logs) Add(root, path string, uid, gid int) (*os.File, error) {
	fifo, err := OpenFIFO(root, path)
	if err != nil {
		return nil, err
	}
	// Only our end is non-blocking, because programs expect a blocking stdout.
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return nil, errors.Join(fmt.Errorf("make a pipe for the task's output: %w", err), fifo.Close())
	}
	_ = unix.SetNonblock(ends[0], true) // it can't fail on a new pipe
	output, task := os.NewFile(uintptr(ends[0]), "output"), os.NewFile(uintptr(ends[1]), "output")
	if err := errors.Join(task.Chown(uid, gid), fifo.Chown(uid, gid)); err != nil {
		return nil, errors.Join(fmt.Errorf("give the log to the task's user: %w", err), output.Close(), task.Close(), fifo.Close())
	}
	s := newStream(output, &collector{fifo: fifo, file: logFile{root: root, fifo: path}, patience: l.patience, drop: l.drop})
	l.streams = append(l.streams, s)
	go s.copy()
	return task, nil
}

// Close delivers what the task has written so far, and ends the streams. All streams are told first, so that their waits for
// an absent collector don't add up.
func (l *Logs) Close() {
	for _, s := range l.streams {
		s.end()
	}
	for _, s := range l.streams {
		<-s.done
	}
	_ = l.counter.Close() // its writes have no buffer
}

// OpenFIFO opens one of Nomad's log FIFOs, which lies below root, for reading and writing. So it waits
// for no reader, and the collector sees no end of the stream while the file is open.
//
// A job can change the allocation's directory. A link there must not make root write into another's logs (CVE-2026-8052).
func OpenFIFO(root, path string) (*os.File, error) {
	fifo, err := openAs(root, path, os.ModeNamedPipe, unix.O_RDWR|unix.O_NONBLOCK)
	if errors.Is(err, errWrongType) {
		return nil, fmt.Errorf("open log fifo %q: it is no fifo", path)
	}
	if err != nil {
		return nil, fmt.Errorf("open log fifo: %w", err)
	}
	return fifo, nil
}

var errWrongType = errors.New("another type of file")

// openAs opens a file below root only if it has a type, since opening a device can have effects.
func openAs(root, path string, fileType os.FileMode, flags int) (*os.File, error) {
	found, err := nofollow.Open(root, path, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer func() { _ = found.Close() }()
	info, err := found.Stat()
	if err != nil {
		return nil, err
	}
	if info.Mode().Type() != fileType {
		return nil, errWrongType
	}
	// This is the same file, whatever is at its path by now.
	fd, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", found.Fd()), flags|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}
