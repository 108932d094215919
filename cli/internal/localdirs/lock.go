package localdirs

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

const lockFile = "lock"

// Shared is a local checkpoint that several commands may use at once.
type Shared struct{ checkpoint string }

// Share returns a checkpoint's Shared.
func Share(checkpoint string) Shared { return Shared{checkpoint} }

func (s Shared) statePath(name string) string { return filepath.Join(s.checkpoint, StateDir, name) }

// MakeStateDir gives StateDir the checkpoint's mode, so that every user who may write the checkpoint can save there.
// If it fails, so does the next write.
func (s Shared) MakeStateDir() {
	_ = os.MkdirAll(s.checkpoint, 0o777)
	info, err := os.Stat(s.checkpoint)
	if err == nil && os.Mkdir(s.statePath(""), 0o700) == nil {
		_ = os.Chmod(s.statePath(""), info.Mode()&(fs.ModePerm|fs.ModeSetgid))
	}
}

// TakeTurn waits until no other command fetches into the directory, or starts a run from it.
func (s Shared) TakeTurn(ctx context.Context, hint func(format string, args ...any)) (end func(), _ error) {
	lock, err := s.waitForLock(ctx, hint)
	for lock != nil && s.isRemoved(lock) { // RevertToOldFormat has done that, and the next command would lock a new file
		_ = lock.Close()
		lock, err = s.waitForLock(ctx, hint)
	}
	if err != nil {
		return nil, err
	}
	if lock == nil { // a detached run may start from a directory that nobody can write
		return func() {}, nil
	}
	return func() { _ = lock.Close() }, nil
}

// waitForLock returns the locked file, or nil if that can't be opened.
func (s Shared) waitForLock(ctx context.Context, hint func(format string, args ...any)) (*os.File, error) {
	lock, err := s.openLock()
	if err != nil {
		return nil, nil
	}
	tooLong := time.After(5 * time.Second)
	for !TryLock(lock, true) {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-tooLong:
			hint("waiting for another joule command, which is copying %s", s.checkpoint)
		case <-ctx.Done():
			_ = lock.Close()
			return nil, context.Cause(ctx)
		}
	}
	return lock, nil
}

func (s Shared) isRemoved(lock *os.File) bool {
	current, err := os.Stat(s.statePath(lockFile))
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	held, err := lock.Stat()
	return err == nil && !os.SameFile(held, current)
}

// TakeTurnSoon is TakeTurn for an attached run. It goes on without a turn after 10 s, because its task is billed, and may be about to be killed.
func (s Shared) TakeTurnSoon() (end func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	end, err := s.TakeTurn(ctx, func(string, ...any) {})
	if err != nil {
		return func() {}
	}
	return end
}

// openLock falls back to reading, which suffices for another user's lock everywhere but on NFS.
func (s Shared) openLock() (*os.File, error) {
	s.MakeStateDir()
	lock, err := os.OpenFile(s.statePath(lockFile), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return os.Open(s.statePath(lockFile))
	}
	return lock, nil
}
