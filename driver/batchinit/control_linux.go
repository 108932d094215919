package batchinit

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Requests reach the init by these named pipes in pipeDir.
const (
	controlPipe = "/.joule-control" // one message per line
	stdinPipe   = "/.joule-stdin"
)

const sharedMemoryDir = "/dev/shm"

func pipeDir() string {
	if _, err := os.Stat(PipeDir); err != nil { // hostd of release 0.6 doesn't mount it
		return sharedMemoryDir
	}
	return PipeDir
}

// The messages on controlPipe besides the verbs Start, Release, Say, Loaded, Stored, Failed, Resumable, WantInput and NotFetched.
const (
	stdinEnded = "stdin-ended"
	progress   = "progress" // a transfer has moved bytes
)

// idleTimeout bounds how long the init waits without a message from `joule run`, since the
// task is billed meanwhile.
const idleTimeout = 2 * time.Minute

// hostIdleTimeout is the same for hostd, which outlasts outages of the bucket and the servers, and reports its own failures.
const hostIdleTimeout = 30 * time.Minute

// openPipe opens a named pipe, and creates it if necessary: a request may arrive before the
// init has created it.
func openPipe(path string, flag int) (*os.File, error) {
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	return os.OpenFile(path, flag, 0)
}

// listener has a channel for each control message that the init waits for.
type listener struct{ start, release, loaded, stored, failed, resumable, wantInput, notFetched, progress chan struct{} }

// listen reads the control pipe for as long as the process lives.
func listen(path string, endStdin func()) (*listener, error) {
	pipe, err := openPipe(path, os.O_RDWR) // as a writer too, so that it stays open between requests
	if err != nil {
		return nil, err
	}
	l := &listener{}
	channels := map[string]chan struct{}{}
	for message, c := range map[string]*chan struct{}{Start: &l.start, Release: &l.release, Loaded: &l.loaded, Stored: &l.stored, Failed: &l.failed,
		Resumable: &l.resumable, WantInput: &l.wantInput, NotFetched: &l.notFetched, progress: &l.progress} {
		*c = make(chan struct{}, 1)
		channels[message] = *c
	}
	go func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			if lines.Text() == stdinEnded {
				endStdin()
			}
			if text, ok := strings.CutPrefix(lines.Text(), Say+" "); ok {
				_, _ = fmt.Fprintln(os.Stderr, "joule-init:", text) // the task may have no log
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

// awaitHost waits for Loaded or Stored. It returns false if hostd has failed, or has been idle for too long.
func (l *listener) awaitHost(message <-chan struct{}) bool {
	for {
		select {
		case <-message:
			return true
		case <-l.progress:
		case <-l.failed:
			return false
		case <-time.After(hostIdleTimeout):
			return false
		}
	}
}
