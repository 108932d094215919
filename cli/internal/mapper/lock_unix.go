//go:build unix

package mapper

import (
	"errors"
	"os"
	"syscall"
)

// lock keeps other maps from a file until it is closed. A file system without locks is no error.
func lock(f *os.File) error {
	if errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		return errLocked
	}
	return nil
}
