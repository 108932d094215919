package spool

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/pagecache"
)

const (
	// lockWait bounds how long Open waits for another process to let the file go.
	lockWait  = 500 * time.Millisecond
	lockEvery = 10 * time.Millisecond

	nextSuffix = ".next" // of a file that is to take the spool's place
)

// open opens the file, or makes one where there is none, and reads all of it.
func open(path string, log *slog.Logger) (f *file, st *state, setAside string, err error) {
	if f, err = openLocked(path); err != nil {
		return nil, nil, "", err
	}
	if f == nil {
		f, st, err = install(path, newState(), nothing)
		return f, st, "", err
	}
	// hostd sends the records that it finds, and signs the next ones as their successors. If a power cut later took those
	// records away, hostd could sign others with the same numbers, and its supplier be fined for contradicting itself (rule
	// P1).
	if err := pagecache.Purge(filepath.Dir(path), filepath.Base(path)); err != nil {
		return nil, nil, "", errors.Join(fmt.Errorf("open spool %q: %w", path, err), f.f.Close())
	}
	st, err = f.load()
	if errors.Is(err, ErrCorrupt) {
		return replaceDamaged(path, f, err, log)
	}
	if err != nil {
		return nil, nil, "", errors.Join(fmt.Errorf("open spool %q: %w", path, err), f.f.Close())
	}
	return f, st, "", nil
}

// openLocked opens the file for this process alone; nil: there is none.
func openLocked(path string) (*file, error) {
	for {
		info, err := os.Lstat(path)
		if errors.Is(err, os.ErrNotExist) {
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("open spool: %w", err)
		}
		if !info.Mode().IsRegular() {
			return nil, fmt.Errorf("open spool %q: not a regular file", path)
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("open spool: %w", err)
		}
		if err := lock(f, lockWait); err != nil {
			return nil, errors.Join(fmt.Errorf("open spool %q: %w", path, err), f.Close())
		}
		// Whoever had it may have put another file in its place.
		mine, err1 := f.Stat()
		there, err2 := os.Stat(path)
		if err1 == nil && err2 == nil && os.SameFile(mine, there) {
			return &file{f: f, size: mine.Size()}, nil
		}
		_ = f.Close() // only looked at
	}
}

func lock(f *os.File, wait time.Duration) error {
	for deadline := time.Now().Add(wait); ; {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		if time.Now().After(deadline) {
			return ErrLocked
		}
		<-time.After(lockEvery)
	}
}

// create makes an empty file, locked, in place of one that never became the
// spool.
func create(path string) (*file, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	l := &file{f: f}
	err = lock(f, 0)
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		err = l.grow(growMin)
	}
	if err == nil {
		_, err = f.WriteAt([]byte(magic), 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	l.end, l.dirty = headSize, headSize
	return l, nil
}

// nothing visits no record.
func nothing(func(int64, *entry) error) error { return nil }

// install puts a new file at path that holds what counts of a state.
func install(path string, st *state, records func(func(int64, *entry) error) error) (*file, *state, error) {
	f, err := create(path + nextSuffix)
	if err != nil {
		return nil, nil, fmt.Errorf("make spool %q: %w", path, err)
	}
	st, err = fill(f, st, records)
	if err == nil {
		err = takePlace(path)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("make spool %q: %w", path, err), f.f.Close())
	}
	return f, st, nil
}

// takePlace puts the file that was made beside the spool in its place.
func takePlace(path string) error {
	if err := os.Rename(path+nextSuffix, path); err != nil {
		return err
	}
	return statefile.SyncDir(filepath.Dir(path))
}

// load reads the whole file and finds its end. The error is ErrCorrupt unless
// each frame that was ever durable is there.
func (l *file) load() (*state, error) {
	var head [headSize]byte
	if _, err := l.f.ReadAt(head[:], 0); err != nil || string(head[:]) != magic {
		return nil, fmt.Errorf("%w: it doesn't begin as a spool does", ErrCorrupt)
	}
	st := newState()
	var buf []byte
	last := int64(0)
	for at := int64(headSize); ; {
		body, next, err := l.frame(at, l.size, &buf)
		if errors.Is(err, errNoFrame) {
			l.end, l.dirty = at, at
			break
		}
		if err == nil {
			err = entries(body, func(e *entry) error { return errors.Join(check(e), st.apply(e, at)) })
		}
		if err != nil {
			return nil, err
		}
		last, at = at, next
	}
	if last == 0 {
		return nil, fmt.Errorf("%w: its first frame isn't there", ErrCorrupt)
	}
	if _, err := l.f.ReadAt(head[:], last); err != nil {
		return nil, err
	}
	if _, size, _ := parseHead(head[:], last); size > l.size {
		return nil, fmt.Errorf("%w: %d bytes long, was %d", ErrCorrupt, l.size, size)
	}
	if err := l.tail(); err != nil {
		return nil, err
	}
	l.size -= l.size % blockSize
	return st, nil
}

// check finds a record that can't be sent.
func check(e *entry) error {
	if e.kind != kindRecord {
		return nil
	}
	_, err := decodeRecord(e)
	return err
}

// replaceDamaged gives the damaged file another name and puts a new one in its
// place, with every record and note that is provably whole. Chains are not
// carried over: one that isn't the last would make hostd sign a sequence twice.
func replaceDamaged(path string, old *file, damage error, log *slog.Logger) (*file, *state, string, error) {
	defer old.f.Close()
	fail := func(err error) (*file, *state, string, error) {
		return nil, nil, "", fmt.Errorf("replace damaged spool %q (%w): %w", path, damage, err)
	}
	found := newState()
	if err := old.salvage(func(at int64, e *entry) error { return found.apply(e, at) }); err != nil {
		return fail(err)
	}
	for id := range found.leases {
		found.forget(id)
	}
	aside, err := setAside(path)
	if err != nil {
		return fail(err)
	}
	f, st, err := install(path, found, old.salvage)
	if err != nil {
		return fail(err)
	}
	logDamage(log, path, aside, damage, st)
	return f, st, aside, nil
}

func logDamage(log *slog.Logger, path, aside string, damage error, st *state) {
	log.Error("spool file was damaged: set aside, keep it for inspection",
		"file", path, "set_aside", aside, "damage", damage.Error(),
		"records_carried_over", st.count, "notes_carried_over", len(st.todos))
}

// salvage visits the entries of every whole frame, wherever it lies.
func (l *file) salvage(visit func(int64, *entry) error) error {
	window := make([]byte, growMax)
	for at := int64(headSize); at < l.size; {
		// An entry that can't be understood ends its frame, not the rest.
		at, _ = l.each(at, l.size, func(at int64, e *entry) error { return errors.Join(check(e), visit(at, e)) })
		for at < l.size {
			n, _ := l.f.ReadAt(window, at) // what can't be read is passed over
			if i := nextHead(window[:n], at); i > 0 {
				at += int64(i)
				break
			}
			at += int64(max(n-headSize, 1))
			if n < len(window) {
				at = l.size
			}
		}
	}
	return nil
}

// setAside gives the file a second name that isn't taken. The first one stays
// until another file takes it.
func setAside(path string) (string, error) {
	base := path + ".damaged-" + time.Now().UTC().Format("20060102T150405Z")
	aside := base
	for i := 2; ; i++ {
		err := os.Link(path, aside)
		if !errors.Is(err, os.ErrExist) {
			return aside, err
		}
		aside = fmt.Sprintf("%s-%d", base, i)
	}
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }
