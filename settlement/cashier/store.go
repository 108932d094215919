package cashier

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/joulecloud/joule/internal/pagecache"
)

const (
	storeFormat = "1"

	items     Table[*Item]  = "items"
	openItems Table[string] = "open items" // the provider, by the item's ID
	pins      Table[string] = "pins"
	counters  Table[uint64] = "counters"
)

// Store is the cashier's file. One process has it at a time.
type Store struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	db      *bbolt.DB
	inDoubt bool // a write has failed since db was opened
}

// OpenStore opens or creates the store in a directory. It logs each change of an item.
func OpenStore(dir string, log *slog.Logger) (*Store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s := &Store{path: filepath.Join(dir, "cashier.db"), log: log}
	if err := s.open(); err != nil {
		return nil, err
	}
	if err := errors.Join(s.Pin("format", storeFormat), Sync(dir)); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// open opens the file as it is on disk (rule P1). A payout that is recorded only in the page
// cache would be sent, forgotten at the next power cut, and sent again.
func (s *Store) open() error {
	if err := pagecache.Purge(filepath.Dir(s.path), filepath.Base(s.path)); err != nil {
		return fmt.Errorf("open %s: %w", s.path, err)
	}
	db, err := bbolt.Open(s.path, 0o600, &bbolt.Options{Timeout: 2 * time.Second})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return fmt.Errorf("another cashier has %s open", s.path)
	} else if err != nil {
		return fmt.Errorf("open %s: %w", s.path, err)
	}
	s.db, s.inDoubt = db, false
	return nil
}

// begin starts a transaction; s.mu is held. After a failed sync, bbolt would show the
// change that failed, so the file is opened again.
func (s *Store) begin() (*bbolt.Tx, error) {
	if s.inDoubt {
		if err := s.db.Close(); err != nil {
			return nil, err
		}
		if err := s.open(); err != nil {
			return nil, err
		}
	}
	return s.db.Begin(true)
}

// Sync makes a file, or a directory's list of names, survive a loss of power.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Close releases the file.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inDoubt = false // nothing opens it again
	return s.db.Close()
}

// Pin remembers a value on which the stored items depend, and from then on refuses any other.
func (s *Store) Pin(what, value string) error {
	return s.Do(func(tx *Tx) {
		if old, ok := pins.Get(tx, what); !ok {
			pins.Put(tx, what, value)
		} else if old != value {
			tx.Fail(fmt.Errorf("%s is for the %s %s, not %s", s.path, what, old, value))
		}
	})
}

// Tx is one access to the store. It keeps its first error, which discards all its changes.
type Tx struct {
	bolt    *bbolt.Tx
	err     error
	written bool
	changed []Item
}

// Do runs fn alone on the store. If it returns nil, fn's changes are on disk.
func (s *Store) Do(fn func(*Tx)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	bolt, err := s.begin()
	if err != nil {
		return err
	}
	defer func() { _ = bolt.Rollback() }()
	tx := &Tx{bolt: bolt}
	fn(tx)
	if tx.err != nil || !tx.written {
		return tx.err
	}
	if err := bolt.Commit(); err != nil {
		s.inDoubt = true
		return fmt.Errorf("write %s: %w", s.path, err)
	}
	for _, it := range tx.changed {
		log := s.log.With("id", it.ID, "account", it.Account, "amount", it.Value())
		if it.Held != "" {
			log.Warn(string(it.Kind)+" waits for a person", "why", it.Held)
		} else {
			log.Info(string(it.Kind)+" "+string(it.State), "note", it.Note)
		}
	}
	return nil
}

// Save stores items, all or none.
func (s *Store) Save(list ...*Item) error { return s.Do(func(tx *Tx) { tx.Save(list...) }) }

// OpenItems returns the open items of a provider, or with "" of all, oldest first.
func (s *Store) OpenItems(provider string) (list []*Item, err error) {
	err = s.Do(func(tx *Tx) {
		for id, owner := range openItems.All(tx) {
			if provider == "" || owner == provider {
				list = append(list, tx.Item(id))
			}
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b *Item) int { return cmp.Compare(a.Seq, b.Seq) })
	return list, nil
}

// Fail discards the changes, unless err is nil.
func (tx *Tx) Fail(err error) { tx.err = cmp.Or(tx.err, err) }

// Item returns an item, or nil.
func (tx *Tx) Item(id string) *Item {
	it, _ := items.Get(tx, id)
	return it
}

// Save stores items.
func (tx *Tx) Save(list ...*Item) {
	for _, it := range list {
		old := tx.Item(it.ID)
		if old == nil {
			it.Seq, it.Key, it.Since = tx.nextSeq(), rand.Text(), time.Now()
		}
		if old == nil || old.State != it.State || old.Held != it.Held || old.Note != it.Note {
			tx.changed = append(tx.changed, *it)
		}
		items.Put(tx, it.ID, it)
		if it.Open() {
			openItems.Put(tx, it.ID, it.Provider)
		} else {
			openItems.Delete(tx, it.ID)
		}
	}
}

func (tx *Tx) nextSeq() uint64 {
	last, _ := counters.Get(tx, "items")
	counters.Put(tx, "items", last+1)
	return last + 1
}

// Table names a set of rows in the store, which are kept as JSON and sorted by key.
type Table[T any] string

// Get returns a row.
func (t Table[T]) Get(tx *Tx, key string) (row T, ok bool) {
	if b := tx.bolt.Bucket([]byte(t)); b != nil {
		if data := b.Get([]byte(key)); data != nil {
			tx.Fail(json.Unmarshal(data, &row))
			return row, true
		}
	}
	return row, false
}

// Put adds or replaces a row.
func (t Table[T]) Put(tx *Tx, key string, row T) {
	data, err := json.Marshal(row)
	tx.Fail(err)
	b, err := tx.bolt.CreateBucketIfNotExists([]byte(t))
	tx.Fail(err)
	if err == nil && !slices.Equal(data, b.Get([]byte(key))) {
		tx.written = true
		tx.Fail(b.Put([]byte(key), data))
	}
}

// Delete removes a row, if it is there.
func (t Table[T]) Delete(tx *Tx, key string) {
	if b := tx.bolt.Bucket([]byte(t)); b != nil {
		tx.written = true
		tx.Fail(b.Delete([]byte(key)))
	}
}

// All yields the rows with their keys. The table may not change meanwhile.
func (t Table[T]) All(tx *Tx) iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		b := tx.bolt.Bucket([]byte(t))
		if b == nil {
			return
		}
		c := b.Cursor()
		for key, data := c.First(); key != nil; key, data = c.Next() {
			var row T
			tx.Fail(json.Unmarshal(data, &row))
			if tx.err != nil || !yield(string(key), row) {
				return
			}
		}
	}
}
