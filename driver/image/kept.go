package image

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/volume"
)

// A kept directory is a customer's cache, or its copy of a volume. It moves into a task's root directory while that task
// has it, and otherwise lies in keptDir, where it counts against the cache's limit.
const (
	keptDir  = "kept"
	keptFile = "kept.json"
	// keptShare is the part of the limit that one customer's directories may take.
	keptShare = 2
)

// keptState is an idle kept directory, and its file.
type keptState struct {
	Bytes int64     `json:"bytes"`
	At    time.Time `json:"at"`
	Boot  string    `json:"boot"` // in which a task last had it
}

// KeptName names a customer's directory. It has the task's user, since another one couldn't change the files.
func KeptName(namespace, user, name string) string {
	return fmt.Sprintf("%.16x-%.16x", sha256.Sum256([]byte(namespace)), sha256.Sum256(fmt.Appendf(nil, "%q %q", user, name)))
}

// KeptDir is where a task's kept directories are on the host's disk.
func (s *Store) KeptDir(id string) string { return filepath.Join(s.rootDir(id), keptDir) }

func (s *Store) loadKept() error {
	entries, err := os.ReadDir(s.path(keptDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		k, err := statefile.Read[keptState](s.path(keptDir, e.Name(), keptFile))
		if err == nil {
			s.kept[e.Name()] = k
			s.used += k.Bytes
		} else if err := s.putAside(keptDir, e.Name()); err != nil {
			return err
		}
	}
	return nil
}

// discardUnfit removes the idle directories that could fail the task that wants them (rule R2).
func (s *Store) discardUnfit(rec *rootRecord, opt RootOptions) {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := cmp.Or(opt.DiskLimit, math.MaxInt64)
	counted := map[string]bool{} // a volume has two binds
	for _, b := range opt.Binds {
		k := s.kept[b.Kept]
		switch {
		case k == nil || counted[b.Kept]:
		case k.Bytes >= room, b.IsCache && k.Boot != rec.Boot:
			s.removeKept(b.Kept)
		default:
			room -= k.Bytes
			counted[b.Kept] = true
		}
	}
}

// DiscardKept lets a task's caches and working copies go with its root.
func (s *Store) DiscardKept(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if rec := s.roots[id]; rec != nil {
		rec.keepsNothing = true
	}
}

// takeKept gives a task a kept directory, or an empty one if there is none or another task has it. It returns the
// directory that the task may change, which has volume.FilesDir.
func (s *Store) takeKept(id, name string) (string, error) {
	dir := filepath.Join(s.KeptDir(id), name)
	if err := os.MkdirAll(s.KeptDir(id), 0o700); err != nil {
		return "", err
	}
	s.mu.Lock()
	if k := s.kept[name]; k != nil && os.Rename(s.path(keptDir, name), dir) == nil {
		delete(s.kept, name)
		s.used -= k.Bytes
	}
	s.mu.Unlock()
	for _, part := range []string{fsDir, filepath.Join(fsDir, volume.FilesDir)} {
		path := filepath.Join(dir, part)
		if info, err := os.Lstat(path); err == nil && !info.IsDir() { // an earlier task has replaced it
			_ = os.Remove(path) // if it stays, the mount refuses it
		}
		if _, err := os.Lstat(path); err == nil {
			continue
		}
		if err := errors.Join(os.MkdirAll(path, 0o700), os.Chmod(path, 0o777)); err != nil {
			return "", err
		}
	}
	return filepath.Join(dir, fsDir), nil
}

// returnKept keeps the directories of a task that has ended, as far as there is room. The others go with its root.
func (s *Store) returnKept(rec *rootRecord) {
	s.mu.Lock()
	id, keepsNothing := rec.ID, rec.keepsNothing
	s.mu.Unlock()
	if keepsNothing {
		return
	}
	entries, _ := os.ReadDir(s.KeptDir(id)) // most tasks have none
	for _, e := range entries {
		dir := filepath.Join(s.KeptDir(id), e.Name())
		var m diskuse.Meter
		err := m.Tree(context.Background(), dir)
		k := &keptState{Bytes: m.Bytes, At: time.Now(), Boot: rec.Boot}
		if err == nil {
			err = statefile.Put(filepath.Join(dir, keptFile), k)
		}
		if err == nil {
			err = s.putKept(dir, e.Name(), k)
		}
		if err != nil {
			s.log.Info("a task's cache or volume isn't kept", "id", id, "error", err)
		}
	}
}

func (s *Store) putKept(dir, name string, k *keptState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	share := s.cfg.LimitBytes / keptShare
	if k.Bytes > share {
		return fmt.Errorf("it has %d MiB, and a customer may keep %d MiB", k.Bytes>>20, share>>20)
	}
	if other := s.kept[name]; other != nil && other.Bytes > k.Bytes {
		return errors.New("another task has left a larger one")
	}
	s.removeKept(name)
	customer, _, _ := strings.Cut(name, "-")
	for oldest, bytes := s.oldestKept(customer); bytes+k.Bytes > share; oldest, bytes = s.oldestKept(customer) {
		s.removeKept(oldest)
	}
	if err := s.take(k.Bytes); err != nil {
		return err
	}
	if err := os.Rename(dir, s.path(keptDir, name)); err != nil {
		s.used -= k.Bytes
		return err
	}
	s.kept[name] = k
	return nil
}

// oldestKept returns the least recently used of the idle directories whose names have a prefix, and their total
// size. The caller holds mu.
func (s *Store) oldestKept(prefix string) (oldest string, bytes int64) {
	for name, k := range s.kept {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		bytes += k.Bytes
		if oldest == "" || k.At.Before(s.kept[oldest].At) {
			oldest = name
		}
	}
	return oldest, bytes
}

// evictKept removes the least recently used idle directory, unless an idle image is older. The caller holds mu.
func (s *Store) evictKept() bool {
	oldest, _ := s.oldestKept("")
	if im := s.oldestImage(); oldest == "" || im != nil && im.at.Before(s.kept[oldest].At) {
		return false
	}
	s.removeKept(oldest)
	return true
}

// removeKept removes an idle directory, if there is one of that name. The caller holds mu.
func (s *Store) removeKept(name string) {
	k := s.kept[name]
	if k == nil {
		return
	}
	delete(s.kept, name)
	s.used -= k.Bytes
	if err := s.discard(keptDir, name); err != nil {
		s.log.Error("kept directory can't be removed", "name", name, "error", err)
	}
}
