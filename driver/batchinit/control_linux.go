package batchinit

import (
	"bufio"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Requests reach the init by named pipes in /dev/shm, where every task can write.
const (
	controlPipe = "/dev/shm/.joule-control" // one message per line
	stdinPipe   = "/dev/shm/.joule-stdin"
)

// The messages on controlPipe besides Start and Release.
const (
	stdinEnded = "stdin-ended"
	progress   = "progress" // a transfer has moved bytes
)

// idleTimeout bounds how long the init waits without a message from `joule run`, since the
// task is billed meanwhile.
const idleTimeout = 2 * time.Minute

// openPipe opens a named pipe, and creates it if necessary: a request may arrive before the
// init has created it.
func openPipe(path string, flag int) (*os.File, error) {
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	return os.OpenFile(path, flag, 0)
}

// listener has a channel for each control message that the init waits for.
type listener struct{ start, release, progress chan struct{} }

// listen reads the control pipe for as long as the process lives.
func listen(path string, endStdin func()) (*listener, error) {
	pipe, err := openPipe(path, os.O_RDWR) // as a writer too, so that it stays open between requests
	if err != nil {
		return nil, err
	}
	l := &listener{make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)}
	channels := map[string]chan struct{}{Start: l.start, Release: l.release, progress: l.progress}
	go func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			if lines.Text() == stdinEnded {
				endStdin()
			}
			select {
			case channels[lines.Text()] <- struct{}{}:
			default:
			}
		}
	}()
	return l, nil
}

// await waits for a message. It returns false once no transfer has made progress for limit.
func (l *listener) await(message <-chan struct{}, limit time.Duration) bool {
	for {
		select {
		case <-message:
			return true
		case <-l.progress:
		case <-time.After(limit):
			return false
		}
	}
}
