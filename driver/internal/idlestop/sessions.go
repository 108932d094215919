package idlestop

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Sessions describes a task's shells, commands and forwarded connections. Each holds a shared lock on a file
// that the task can't reach. The kernel keeps such a lock through a restart of hostd, and drops it if the plugin dies.
type Sessions struct {
	IsOpen      bool
	LastBeganNs int64 // shows a session that has begun and ended between two samples
}

func openSessions(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
}

// BeginSession marks a task as in use, until the result is closed.
func BeginSession(path string) (io.Closer, error) {
	file, err := openSessions(path)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(file.Fd()), unix.LOCK_SH)
	if err == nil {
		err = os.Chtimes(path, time.Time{}, time.Now())
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// ReadSessions returns the state of a task's sessions.
func ReadSessions(path string) (Sessions, error) {
	file, err := openSessions(path)
	if err != nil {
		return Sessions{}, err
	}
	defer func() { _ = file.Close() }()
	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return Sessions{IsOpen: true}, nil
	}
	if err != nil {
		return Sessions{}, err
	}
	info, err := file.Stat()
	if err != nil {
		return Sessions{}, err
	}
	return Sessions{LastBeganNs: info.ModTime().UnixNano()}, nil
}
