// Package schedule makes a server's backups at an interval, into a directory or a bucket. It
// reads each one back and verifies it before it deletes an older one.
package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/vitals"
)

// Store keeps files by name.
type Store interface {
	// Put stores all of r. If it fails, no file has that name.
	Put(ctx context.Context, name string, r io.Reader) error
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	List(ctx context.Context) ([]string, error)
	Delete(ctx context.Context, name string) error
}

// Schedule is one server's backups. Servers and regions may share a Store: each server counts and deletes
// only the files with its name that are of its own history.
type Schedule struct {
	Server string
	Tag    string // eight hex digits that tell it from other servers of its name; "": none
	Every  time.Duration
	Keep   int // how many, at least 1
	Store  Store
	Write  func(context.Context, io.Writer) error // one backup
	Log    *slog.Logger

	// InHistory reports whether the server's journal has a block with this digest. nil: it has any.
	InHistory func(block uint64, digest string) (bool, error)
	// Outdated reports whether a backup lacks something that can't wait for the next one. It may be nil.
	Outdated func(made time.Time, m *backup.Meta) bool

	mu   sync.Mutex
	last time.Time
	err  error
	busy time.Time // when the work under way last made progress; zero: there is none
}

const (
	retryAfter = 5 * time.Minute
	// attemptMax ends a transfer that hangs.
	attemptMax = 12 * time.Hour
	// stuckAfter without progress, the status shows a failure. A hung mount can't be interrupted.
	stuckAfter = 5 * time.Minute
	// outdatedEvery is how often Outdated is asked.
	outdatedEvery = 5 * time.Second
	nameLayout    = "20060102T150405Z.backup"
)

// Status returns how the backups are doing; nil for a nil Schedule.
func (s *Schedule) Status() *vitals.Backups {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	status := &vitals.Backups{Every: s.Every, Last: s.last, Err: s.err}
	if !s.busy.IsZero() && time.Since(s.busy) > stuckAfter {
		status.Err = fmt.Errorf("it has made no progress for more than %s: the store may hang", stuckAfter)
	}
	return status
}

func (s *Schedule) noteProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = time.Now()
}

func (s *Schedule) record(verified time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err, s.busy = err, time.Time{}
	if !verified.IsZero() {
		s.last = verified
	}
}

// Run makes backups until ctx ends. It counts the interval from the newest good one in the store,
// so restarts neither postpone backups nor crowd the older ones out.
func (s *Schedule) Run(ctx context.Context) {
	s.noteProgress()
	made, meta := s.newestVerified(ctx)
	s.record(made, nil)
	next := made.Add(s.Every)
	if meta != nil && !isWhole(meta) {
		next = time.Now()
	}
	for s.await(ctx, next, made, meta) {
		s.noteProgress()
		var err error
		made, meta, err = s.backUp(ctx)
		if ctx.Err() != nil {
			return
		}
		s.record(made, err)
		if err != nil {
			s.Log.LogAttrs(ctx, slog.LevelError, "the scheduled backup failed", slog.Any("error", err))
		}
		next = made.Add(s.Every)
		if made.IsZero() {
			next = time.Now().Add(min(retryAfter, s.Every))
		}
	}
}

func isWhole(m *backup.Meta) bool { return m.NomadError == "" && m.SettingsError == "" }

// await returns at the time of the next backup, or once the last one, which may be nil, is outdated. It
// returns false if ctx has ended.
func (s *Schedule) await(ctx context.Context, next, made time.Time, last *backup.Meta) bool {
	due := time.NewTimer(time.Until(next))
	defer due.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-due.C:
			return true
		case <-time.After(outdatedEvery):
		}
		if last != nil && s.Outdated != nil && s.Outdated(made, last) {
			return true
		}
	}
}

// newestVerified returns the server's newest backup, or nothing unless it is good. The server may
// have stopped between writing and verifying it.
func (s *Schedule) newestVerified(ctx context.Context) (made time.Time, _ *backup.Meta) {
	ctx, cancel := context.WithTimeout(ctx, attemptMax)
	defer cancel()
	own, _ := s.own(ctx) // the first backup reports a broken store
	if len(own) == 0 {
		return made, nil
	}
	meta, err := s.read(ctx, own[0].name, backup.Verify)
	if err != nil {
		return made, nil
	}
	return own[0].made, meta
}

// backUp writes and verifies one backup, then prunes. It returns no time and no Meta unless the backup is good.
func (s *Schedule) backUp(ctx context.Context) (made time.Time, _ *backup.Meta, _ error) {
	ctx, cancel := context.WithTimeout(ctx, attemptMax)
	defer cancel()
	at := time.Now().Truncate(time.Second)
	name := s.name(at)
	r, w := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { w.CloseWithError(s.Write(ctx, w)) })
	err := s.Store.Put(ctx, name, progressReader{r, s.noteProgress})
	r.CloseWithError(err)
	writing.Wait()
	if err != nil {
		return made, nil, fmt.Errorf("write %s: %w", name, err)
	}
	meta, err := s.read(ctx, name, backup.Verify)
	if err != nil {
		return made, nil, errors.Join(fmt.Errorf("verify %s: %w", name, err), s.Store.Delete(ctx, name))
	}
	s.Log.LogAttrs(ctx, slog.LevelInfo, "backup written and verified", slog.String("name", name), slog.Uint64("block", meta.Block))
	if meta.NomadError != "" {
		return at, meta, fmt.Errorf("%s has the ledger but not Nomad's state, so older backups are kept: %s", name, meta.NomadError)
	}
	if meta.SettingsError != "" {
		return at, meta, fmt.Errorf("%s has the ledger but not the settings, so older backups are kept: %s", name, meta.SettingsError)
	}
	if err := s.prune(ctx, meta); err != nil {
		return at, meta, fmt.Errorf("%s is good, but old backups can't be deleted: %w", name, err)
	}
	return at, meta, nil
}

// prune keeps the newest backup of each of the last Keep intervals, so extra backups push out no older ones. Within
// those intervals it also keeps the last backup of each release. Backups that were made while Nomad was down don't
// count, so they push out none with Nomad's state.
func (s *Schedule) prune(ctx context.Context, newest *backup.Meta) error {
	own, err := s.own(ctx)
	intervals, releases := map[int64]bool{}, map[string]bool{}
	for _, f := range own {
		interval := f.made.Truncate(s.Every).Unix()
		isInReach := intervals[interval] || len(intervals) < s.Keep
		switch {
		case len(intervals) < s.Keep && newest.NomadBytes > 0 && f.NomadError != "":
		case isInReach && (!intervals[interval] || !releases[f.Program]):
			intervals[interval], releases[f.Program] = true, true
		case s.mayDelete(f, newest):
			err = errors.Join(err, s.Store.Delete(ctx, f.name))
		}
	}
	return err
}

// mayDelete spares a backup with more blocks than the newest. It also spares a recent one with another tag: that
// server may still run, and this one be a drill.
func (s *Schedule) mayDelete(f stored, newest *backup.Meta) bool {
	isRecent := time.Since(f.made) < time.Duration(s.Keep)*s.Every
	return !f.unsure && f.Block <= newest.Block && (f.tagged || !isRecent)
}

func (s *Schedule) read(ctx context.Context, name string, check func(io.Reader) (*backup.Meta, error)) (*backup.Meta, error) {
	r, err := s.Store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	defer context.AfterFunc(ctx, func() { _ = r.Close() })() // a long check must not hold up the server's stop
	return check(progressReader{r, s.noteProgress})
}
