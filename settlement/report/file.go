package report

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/joulecloud/joule/internal/pagecache"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// bucketName names the file's format. Raise the number when keys, values or their meaning
// change: servers then rebuild their files.
var bucketName = fmt.Appendf(nil, "format 3, %d dimensions", dimension.Count)

// errDamaged says that the file must be rebuilt.
var errDamaged = errors.New("the file is damaged or out of date")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// guard turns panics and memory faults into errDamaged. That is how bbolt meets a damaged
// page, and table does the same for a damaged record.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errDamaged, p)
		}
	}()
	return fn()
}

// position says how far the index has read the journal.
type position struct {
	block       uint64
	digest      ledger.Digest
	first, last Day // of the blocks so far
}

// file is the index on disk: one table of records.
type file struct{ db *bbolt.DB }

func openFile(path string) (*file, error) {
	if err := pagecache.Purge(filepath.Dir(path), filepath.Base(path)); err != nil {
		return nil, fmt.Errorf("open the index of reports: %w", err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType})
	if _, ofSystem := errors.AsType[syscall.Errno](err); ofSystem || errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("open the index of reports: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return &file{db}, nil
}

func (f *file) position() (at position, err error) {
	err = f.view(func(t *table) error {
		if t.bucket == nil {
			if other, _ := t.tx.Cursor().First(); other != nil {
				return fmt.Errorf("%w: it has %.40q", errDamaged, other)
			}
			return nil
		}
		v := t.must([]byte{tagPosition})
		at = position{block: v.uint(), first: Day(v.uint()), last: Day(v.uint())}
		at.digest = ledger.Digest(v)
		return nil
	})
	return at, err
}

func (f *file) begin(writable bool) (*table, error) {
	tx, err := f.db.Begin(writable)
	return &table{tx: tx}, err
}

func (f *file) view(fn func(*table) error) error {
	t, err := f.begin(false)
	if err != nil {
		return err
	}
	return t.use(fn)
}

// update stores what fn puts and the new position, or neither.
func (f *file) update(at position, fn func(*table) error) error {
	t, err := f.begin(true)
	if err != nil {
		return err
	}
	return t.use(func(t *table) (err error) {
		if t.bucket, err = t.tx.CreateBucketIfNotExists(bucketName); err != nil {
			return err
		}
		t.bucket.FillPercent = 0.9 // most pages belong to a day that will never change again
		v := append(appendUints(nil, at.block, uint64(at.first), uint64(at.last)), at.digest[:]...)
		if err := errors.Join(fn(t), t.put([]byte{tagPosition}, v)); err != nil {
			return err
		}
		return t.tx.Commit()
	})
}

// table is the file at one moment. Each value ends in a checksum of key and value. The
// bucket's sequence is the sum of these checksums, by which verify notices lost records.
type table struct {
	tx     *bbolt.Tx
	bucket *bbolt.Bucket // nil: nothing was written yet
}

// use runs fn and releases the table.
func (t *table) use(fn func(*table) error) error {
	defer func() { _ = t.tx.Rollback() }() // fails only after a commit
	t.bucket = t.tx.Bucket(bucketName)
	return fn(t)
}

func checksum(key, v []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, v)
}

func checked(key, stored []byte) value {
	n := len(stored) - crc32.Size
	if n < 0 || checksum(key, stored[:n]) != binary.BigEndian.Uint32(stored[n:]) {
		panic(fmt.Sprintf("record %.40q has a wrong checksum", key))
	}
	return stored[:n]
}

// get returns nil if there is no such record.
func (t *table) get(key []byte) value {
	if t.bucket != nil {
		if stored := t.bucket.Get(key); stored != nil {
			return checked(key, stored)
		}
	}
	return nil
}

// must returns a record that an earlier block has made.
func (t *table) must(key []byte) value {
	v := t.get(key)
	if v == nil {
		panic(fmt.Sprintf("record %q is missing", key))
	}
	return v
}

func (t *table) put(key, v []byte) error { return t.replace(key, t.get(key), v) }

// replace is put for a caller who has the result of get.
func (t *table) replace(key, old, v []byte) error {
	sum := checksum(key, v)
	all := t.bucket.Sequence() + uint64(sum)
	if old != nil {
		all -= uint64(checksum(key, old))
	}
	return errors.Join(t.bucket.SetSequence(all), t.bucket.Put(key, binary.BigEndian.AppendUint32(v, sum)))
}

// scan yields the records whose keys have a prefix, from the key start on.
func (t *table) scan(prefix, start []byte) iter.Seq2[[]byte, value] {
	return func(yield func([]byte, value) bool) {
		if t.bucket == nil {
			return
		}
		c := t.bucket.Cursor()
		for key, stored := c.Seek(start); key != nil; key, stored = c.Next() {
			// The check comes first, or a damaged key would pass for the end.
			if v := checked(key, stored); !bytes.HasPrefix(key, prefix) || !yield(key, v) {
				return
			}
		}
	}
}

func (t *table) verify(ctx context.Context) error {
	var all uint64
	for key, v := range t.scan(nil, nil) {
		if err := ctx.Err(); err != nil {
			return err
		}
		all += uint64(checksum(key, v))
	}
	if t.bucket != nil && all != t.bucket.Sequence() {
		return fmt.Errorf("%w: records are missing", errDamaged)
	}
	return nil
}
