package notary

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"math"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/pagecache"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/internal/seal"
)

// bucketName names the file's format. Raise the number when keys, values or the state of
// seal.Sealer change: servers then rebuild their files.
var bucketName = fmt.Appendf(nil, "format 1, %d dimensions", dimension.Count)

// The first byte of a key. A place is a seal's index and a document's index in it.
const (
	tagSealer   = 's' // → the sealer's state at some block
	tagLogHash  = 'h' // index → a stored hash of the log
	tagSeal     = 'l' // index → the seal
	tagHashes   = 't' // index → the stored hashes of the seal's documents
	tagDocument = 'd' // place → the document
	tagName     = 'n' // name → place
	tagParty    = 'p' // party, day, place → place

	// A compacted seal has these instead of tagHashes, tagDocument and its leases' tagName. A compacted
	// statement stands for the tagParty keys of the documents that it lists.
	tagCompacted = 'c' // → the number of compacted seals
	tagLeaves    = 'v' // index → the hashes of the seal's documents
	tagPack      = 'z' // place of the last one → documents, see pack.go
	tagLeases    = 'i' // a lease's number ÷ leasesPerRecord → the remainder and the place of each
)

// errDamaged says that the file must be rebuilt from the journal.
var errDamaged = errors.New("the index of receipts is damaged or out of date")

// guard turns panics and memory faults into errDamaged. That is how bbolt meets a damaged page,
// and table does the same for a damaged record.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errDamaged, p)
		}
	}()
	return fn()
}

// store is the log on disk. It is only a copy of what the journal gives.
type store struct{ db *bbolt.DB }

func openStore(path string) (*store, error) {
	if err := pagecache.Purge(filepath.Dir(path), filepath.Base(path)); err != nil {
		return nil, fmt.Errorf("open the index of receipts: %w", err)
	}
	s := &store{}
	err := guard(func() (err error) {
		s.db, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType})
		return err
	})
	if _, ofSystem := errors.AsType[syscall.Errno](err); ofSystem || errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("open the index of receipts: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return s, nil
}

func (s *store) view(fn func(table) error) error {
	return guard(func() error {
		return s.db.View(func(tx *bbolt.Tx) error {
			bucket := tx.Bucket(bucketName)
			if other, _ := tx.Cursor().First(); bucket == nil && other != nil {
				return fmt.Errorf("%w: it has %.40q", errDamaged, other)
			}
			return fn(newTable(bucket))
		})
	})
}

func (s *store) update(fn func(table) error) error {
	return guard(func() error {
		return s.db.Update(func(tx *bbolt.Tx) error {
			bucket, err := tx.CreateBucketIfNotExists(bucketName)
			if err != nil {
				return err
			}
			bucket.FillPercent = 0.9 // most keys only grow
			return fn(newTable(bucket))
		})
	})
}

// write stores seals and, unless it is nil, the sealer's state after them.
func (s *store) write(seals []seal.Sealed, sealer []byte) error {
	return s.update(func(t table) error {
		var records []record
		for i := range seals {
			// After a restart the sealer makes the last seals again, and they must be the same.
			switch stored := t.get(key(tagSeal, seals[i].Index)); {
			case stored == nil:
				records = appendRecords(records, &seals[i])
			case !bytes.Equal(stored, seals[i].Text):
				return fmt.Errorf("%w: the journal gives another seal %d", errDamaged, seals[i].Index)
			}
		}
		if sealer != nil {
			records = append(records, record{[]byte{tagSealer}, sealer})
		}
		return t.put(records)
	})
}

// table is the store at one moment. Each value ends in a checksum of key and value.
type table struct {
	bucket *bbolt.Bucket // nil: nothing was written yet
	seals  map[int64]*openSeal
}

func newTable(bucket *bbolt.Bucket) table { return table{bucket, map[int64]*openSeal{}} }

type place struct{ seal, document int64 }

func numbers(prefix []byte, values ...int64) []byte {
	for _, v := range values {
		prefix = binary.BigEndian.AppendUint64(prefix, uint64(v))
	}
	return prefix
}

func key(tag byte, values ...int64) []byte { return numbers([]byte{tag}, values...) }

func nameKey(name string) []byte { return append([]byte{tagName}, name...) }

func partyKey(party, period string) []byte {
	return fmt.Appendf(nil, "%c%s %s", tagParty, party, period)
}

func placeOf(v []byte) place {
	return place{int64(binary.BigEndian.Uint64(v)), int64(binary.BigEndian.Uint64(v[8:]))}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(key, v []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, v)
}

func checked(key, stored []byte) []byte {
	n := len(stored) - crc32.Size
	if n < 0 || checksum(key, stored[:n]) != binary.BigEndian.Uint32(stored[n:]) {
		panic(fmt.Sprintf("record %.40q has a wrong checksum", key))
	}
	return stored[:n]
}

// get returns nil if there is no such record. The bytes are valid as long as the table.
func (t table) get(key []byte) []byte {
	if t.bucket == nil {
		return nil
	}
	stored := t.bucket.Get(key)
	if stored == nil {
		return nil
	}
	return checked(key, stored)
}

func (t table) must(key []byte) []byte {
	v := t.get(key)
	if v == nil {
		panic(fmt.Sprintf("record %q is missing", key))
	}
	return v
}

type record struct{ key, value []byte }

// put inserts in the order of the keys. In any other, a large transaction takes quadratic time.
func (t table) put(records []record) error {
	slices.SortFunc(records, func(a, b record) int { return bytes.Compare(a.key, b.key) })
	for _, r := range records {
		if err := t.bucket.Put(r.key, binary.BigEndian.AppendUint32(slices.Clip(r.value), checksum(r.key, r.value))); err != nil {
			return err
		}
	}
	return nil
}

// places yields the keys with a prefix, from the key start on, and the places that they hold.
func (t table) places(prefix, start []byte) iter.Seq2[[]byte, place] {
	return func(yield func([]byte, place) bool) {
		if t.bucket == nil {
			return
		}
		c := t.bucket.Cursor()
		for key, stored := c.Seek(start); bytes.HasPrefix(key, prefix); key, stored = c.Next() {
			if !yield(key, placeOf(checked(key, stored))) {
				return
			}
		}
	}
}

func appendRecords(records []record, s *seal.Sealed) []record {
	records = append(records, record{key(tagSeal, s.Index), s.Text}, record{key(tagHashes, s.Index), s.DocumentHashes})
	for i, hash := range s.LogHashes {
		records = append(records, record{key(tagLogHash, tlog.StoredHashIndex(0, s.Index)+int64(i)), hash[:]})
	}
	for i, d := range s.Documents {
		at := numbers(nil, s.Index, int64(i))
		records = append(records, record{append([]byte{tagDocument}, at...), d.Text}, record{nameKey(d.Name), at})
		for _, owner := range d.Owners {
			if !strings.HasPrefix(owner, "host/") {
				records = append(records, record{append(partyKey(owner, d.Day), at...), at})
			}
		}
	}
	return records
}

// ReadHashes implements tlog.HashReader for the log.
func (t table) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(indexes))
	for i, index := range indexes {
		out[i] = tlog.Hash(t.must(key(tagLogHash, index)))
	}
	return out, nil
}

// find returns the place of a document in the first size seals.
func (t table) find(name string, size int64) (place, bool) {
	if v := t.get(nameKey(name)); v != nil {
		return placeOf(v), placeOf(v).seal < size
	}
	id := seal.LeaseOf([]byte(name))
	if id == 0 || strings.Contains(name, "\n") {
		return place{}, false
	}
	at, ok := t.findLease(id)
	return at, ok && at.seal < size
}

func (t table) mustFind(name string) place {
	at, ok := t.find(name, math.MaxInt64)
	if !ok {
		panic(fmt.Sprintf("%s is missing", name))
	}
	return at
}

// restores yields the places of the documents that began a new log.
func (t table) restores() iter.Seq2[[]byte, place] {
	prefix := nameKey("restore ")
	return t.places(prefix, prefix)
}

// partyPlaces is places for tagParty, with the keys that compacted statements stand for.
func (t table) partyPlaces(prefix, start []byte) iter.Seq2[[]byte, place] {
	return func(yield func([]byte, place) bool) {
		compacted := t.compacted()
		for key, at := range t.places(prefix, start) {
			if at.seal < compacted && isStatement(t.packed(at)) {
				statement := t.packed(at)
				day := slices.Clip(statementPrefix(statement))
				for _, listed := range t.listed(statement) {
					listedKey := numbers(day, listed.seal, listed.document)
					if bytes.Compare(listedKey, start) >= 0 && !yield(listedKey, listed) {
						return
					}
				}
			}
			if !yield(key, at) {
				return
			}
		}
	}
}

// document returns a document or, for a lease in a compacted seal, mostly its stub.
func (t table) document(at place) []byte {
	if t.open(at.seal).leaves == nil {
		return t.must(key(tagDocument, at.seal, at.document))
	}
	text := t.packed(at)
	if isStatement(text) {
		return t.withHashes(text)
	}
	return text
}

// item returns a document with its proofs in the log of a size. It outlasts the table.
func (t table) item(at place, size int64) (*item, error) {
	it := &item{hash: t.leaf(at)}
	it.Item = receipt.Item{Document: bytes.Clone(t.document(at)), Index: at.document, Seal: bytes.Clone(t.must(key(tagSeal, at.seal))), SealIndex: at.seal}
	documents, err := receipt.ParseSeal(it.Seal)
	if err != nil {
		return nil, err
	}
	it.Path, err = tlog.ProveRecord(documents.N, at.document, t.tree(at.seal))
	if err != nil {
		return nil, err
	}
	it.SealPath, err = tlog.ProveRecord(size, at.seal, t)
	return it, err
}
