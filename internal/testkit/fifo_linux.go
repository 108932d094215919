package testkit

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// CollectFIFO makes a FIFO and reads it, as Nomad's log collector does. It moves the content to a second
// FIFO, path+".log", which it returns open. Each move is atomic, so whatever has left the first can be read.
func CollectFIFO(t testing.TB, path string) *os.File {
	t.Helper()
	open := func(path string) *os.File {
		NoError(t, unix.Mkfifo(path, 0o600))
		fifo := Must(os.OpenFile(path, os.O_RDWR|unix.O_NONBLOCK, 0))
		t.Cleanup(func() { _ = fifo.Close() })
		return fifo
	}
	from, log := open(path), open(path+".log")
	source, target := Must(from.SyscallConn()), Must(log.SyscallConn())
	go func() {
		_ = source.Read(func(in uintptr) (done bool) { // until a file is closed
			var moveErr error
			closed := target.Control(func(out uintptr) {
				for moveErr == nil {
					_, moveErr = unix.Splice(int(in), nil, int(out), nil, 64<<10, unix.SPLICE_F_NONBLOCK)
				}
			})
			return closed != nil || !errors.Is(moveErr, unix.EAGAIN)
		})
	}()
	return log
}
