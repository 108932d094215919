//go:build unix

// Package dirlock tells temporary directories that are in use from those whose process was killed.
//
// It uses a file lock, which the kernel releases when its process ends. A pid wouldn't do,
// because processes in other PID namespaces may share the directory's parent.
package dirlock

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// lockFile has a name that no other program uses, because its directory may be removed.
const lockFile = ".joule-dirlock"

// Hold marks dir as in use, until the caller closes the lock or ends.
func Hold(dir string) (lock io.Closer, err error) {
	// The file gets its name only once it is locked, so that nobody takes a new directory for abandoned.
	// It is opened only for reading, because a cluster's clean-up kills what writes in its directory.
	file, err := os.OpenFile(filepath.Join(dir, lockFile+".new"), os.O_RDONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if err := os.Rename(file.Name(), filepath.Join(dir, lockFile)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Release unlocks a file and closes it. Closing isn't enough in a process that starts others:
// each child shares the lock from its fork until its exec, which takes a while on a busy machine.
func Release(locked *os.File) error {
	return errors.Join(syscall.Flock(int(locked.Fd()), syscall.LOCK_UN), locked.Close())
}

// Abandoned lists the directories in parent whose names begin with prefix, and which
// a process of this user has held and holds no longer.
func Abandoned(parent, prefix string) []string {
	entries, _ := os.ReadDir(parent) // what can't be listed can't be cleaned up either
	var dirs []string
	for _, entry := range entries {
		dir := filepath.Join(parent, entry.Name())
		if entry.IsDir() && strings.HasPrefix(entry.Name(), prefix) && isReleased(filepath.Join(dir, lockFile)) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// isReleased trusts only this user's own files, because anybody can make a directory in /tmp.
func isReleased(path string) bool {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	var stat syscall.Stat_t
	if err := syscall.Fstat(int(file.Fd()), &stat); err != nil || int(stat.Uid) != os.Geteuid() {
		return false
	}
	return syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil
}
