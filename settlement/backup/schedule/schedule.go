// Package schedule makes a server's backups at an interval, into a directory or a bucket. It
// reads each one back and verifies it before it deletes an older one.
package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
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

// Schedule is one server's backups. Servers may share a Store: each touches only the files with its name.
type Schedule struct {
	Server string
	Every  time.Duration
	Keep   int // how many, at least 1
	Store  Store
	Write  func(context.Context, io.Writer) error // one backup
	Log    *slog.Logger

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
	nameLayout = "20060102T150405Z.backup"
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
	last := s.newestVerified(ctx)
	s.record(last, nil)
	for next := last.Add(s.Every); ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(next)):
		}
		s.noteProgress()
		made, err := s.backUp(ctx)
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

// newestVerified returns the time of the newest backup, or zero unless it is good. The server may
// have stopped between writing and verifying it.
func (s *Schedule) newestVerified(ctx context.Context) time.Time {
	ctx, cancel := context.WithTimeout(ctx, attemptMax)
	defer cancel()
	if times, _ := s.stored(ctx); len(times) > 0 { // the first backup reports a broken store
		if _, err := s.read(ctx, times[0], backup.Verify); err == nil {
			return times[0]
		}
	}
	return time.Time{}
}

// backUp writes and verifies one backup, then prunes. made is zero unless the backup is good.
func (s *Schedule) backUp(ctx context.Context) (made time.Time, _ error) {
	ctx, cancel := context.WithTimeout(ctx, attemptMax)
	defer cancel()
	at := time.Now().Truncate(time.Second)
	r, w := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { w.CloseWithError(s.Write(ctx, w)) })
	err := s.Store.Put(ctx, s.name(at), progressReader{r, s.noteProgress})
	r.CloseWithError(err)
	writing.Wait()
	if err != nil {
		return made, fmt.Errorf("write %s: %w", s.name(at), err)
	}
	meta, err := s.read(ctx, at, backup.Verify)
	if err != nil {
		return made, errors.Join(fmt.Errorf("verify %s: %w", s.name(at), err), s.Store.Delete(ctx, s.name(at)))
	}
	s.Log.LogAttrs(ctx, slog.LevelInfo, "backup written and verified", slog.String("name", s.name(at)), slog.Uint64("block", meta.Block))
	if meta.NomadError != "" {
		return at, fmt.Errorf("%s has the ledger but not Nomad's state, so older backups are kept: %s", s.name(at), meta.NomadError)
	}
	if meta.SettingsError != "" {
		return at, fmt.Errorf("%s has the ledger but not the settings, so older backups are kept: %s", s.name(at), meta.SettingsError)
	}
	if err := s.prune(ctx, meta); err != nil {
		return at, fmt.Errorf("%s is good, but old backups can't be deleted: %w", s.name(at), err)
	}
	return at, nil
}

// prune deletes the backups beyond Keep. It spares those with more blocks than the newest: after
// a disaster, an empty server of the same name must not delete what it is to be restored from.
// Backups that were made while Nomad was down don't count, so they push out none with Nomad's state.
func (s *Schedule) prune(ctx context.Context, newest *backup.Meta) error {
	times, err := s.stored(ctx)
	kept := 0
	for _, at := range times {
		if kept < s.Keep && newest.NomadBytes == 0 {
			kept++
			continue
		}
		meta, readErr := s.read(ctx, at, backup.Inspect)
		switch {
		case readErr != nil:
			err = errors.Join(err, fmt.Errorf("%s: %w", s.name(at), readErr))
		case kept < s.Keep && meta.NomadError == "":
			kept++
		case kept >= s.Keep && meta.Block <= newest.Block:
			err = errors.Join(err, s.Store.Delete(ctx, s.name(at)))
		}
	}
	return err
}

func (s *Schedule) prefix() string { return "joule-" + s.Server + "-" }

func (s *Schedule) name(at time.Time) string { return s.prefix() + at.UTC().Format(nameLayout) }

// stored returns the times of this server's backups, newest first. It leaves out those from the
// future, which a wrong clock has named.
func (s *Schedule) stored(ctx context.Context) (times []time.Time, _ error) {
	names, err := s.Store.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if at, err := time.Parse(nameLayout, strings.TrimPrefix(name, s.prefix())); err == nil && s.name(at) == name && !at.After(time.Now()) {
			times = append(times, at)
		}
	}
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	return times, nil
}

func (s *Schedule) read(ctx context.Context, at time.Time, check func(io.Reader) (*backup.Meta, error)) (*backup.Meta, error) {
	r, err := s.Store.Open(ctx, s.name(at))
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	defer context.AfterFunc(ctx, func() { _ = r.Close() })() // a long check must not hold up the server's stop
	return check(progressReader{r, s.noteProgress})
}
