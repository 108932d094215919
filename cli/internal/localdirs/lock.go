package localdirs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Shared is what the commands of one user know of a local checkpoint that several runs may use.
type Shared struct {
	checkpoint string
	stateDir   string // in the cache directory. If it can't be made, there are no locks and no notes
}

// Share returns a checkpoint's Shared.
func Share(cacheDir, checkpoint string) Shared {
	name := fmt.Sprintf("%.16x", sha256.Sum256([]byte(realPath(checkpoint))))
	s := Shared{checkpoint, filepath.Join(cmp.Or(cacheDir, os.DevNull), "checkpoints", name)}
	_ = os.MkdirAll(s.stateDir, 0o700)
	return s
}

// Lock is for a command that writes in the directory. An attached run with an /out needs it exclusively.
func (s Shared) Lock(isExclusive bool) (unlock func(), _ error) {
	return s.lock("run.lock", isExclusive)
}

// TakeTurn waits until no other command fetches into the directory, or starts a run from it.
func (s Shared) TakeTurn(ctx context.Context, hint func(format string, args ...any)) (end func(), _ error) {
	return s.awaitLock(ctx, turnFile, hint)
}

const turnFile = "update.lock"

func (s Shared) awaitLock(ctx context.Context, name string, hint func(format string, args ...any)) (unlock func(), _ error) {
	for tooLong := time.After(5 * time.Second); ; {
		if end, err := s.lock(name, true); err == nil {
			return end, nil
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-tooLong:
			hint("waiting for another joule command, which is copying %s", s.checkpoint)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// TakeTurnSoon is TakeTurn for an attached run. It goes on without a turn after 10 s, because its task is billed, and may be about to be killed.
func (s Shared) TakeTurnSoon() (end func()) { return s.lockSoon(turnFile) }

// lockSoon goes on without the lock after 10 s.
func (s Shared) lockSoon(name string) (unlock func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	end, err := s.awaitLock(ctx, name, func(string, ...any) {})
	if err != nil {
		return func() {}
	}
	return end
}

func (s Shared) lock(name string, isExclusive bool) (unlock func(), _ error) {
	f, err := os.Create(filepath.Join(s.stateDir, name))
	if err != nil {
		return func() {}, nil
	}
	unlock = func() { _ = f.Close() }
	if !TryLock(f, isExclusive) {
		unlock()
		return nil, errors.New("another joule command is saving a checkpoint there")
	}
	return unlock, nil
}
