package tasklogs

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// stream copies a task's stdout or stderr to its collector.
type stream struct {
	output *os.File
	to     *collector
	ending atomic.Bool
	done   chan struct{}
}

func newStream(output *os.File, to *collector) *stream {
	return &stream{output: output, to: to, done: make(chan struct{})}
}

// end interrupts the copy. The pipe may never reach its end, because the runtime's processes can outlive the task.
func (s *stream) end() {
	s.ending.Store(true)
	_ = s.output.SetReadDeadline(time.Now()) // the copy may be over
}

func (s *stream) copy() {
	defer close(s.done)
	defer func() { _ = s.output.Close() }()
	buffer := make([]byte, 32<<10)
	for {
		_ = s.output.SetReadDeadline(s.to.check()) // pipes support deadlines
		// The flag is read after the deadline is set, and end sets them in the other order. Otherwise this loop could
		// overwrite the deadline of end, and the read would block for ever.
		if s.ending.Load() {
			break
		}
		n, err := s.output.Read(buffer)
		s.to.write(buffer[:n])
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	s.to.finish(readWaiting(s.output))
}

// waitingBytes returns how much a pipe holds.
func waitingBytes(pipe *os.File) (n int) {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.TIOCINQ) }) // neither fails on an open pipe
	return n
}

// readWaiting takes what a non-blocking pipe holds, without waiting for more.
func readWaiting(pipe *os.File) []byte {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return nil
	}
	buffer := make([]byte, waitingBytes(pipe))
	var n int
	_ = raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), buffer) }) // another reader may have been quicker
	return buffer[:max(n, 0)]
}
