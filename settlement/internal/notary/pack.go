package notary

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// This file has the records of compacted seals. Their documents are in compressed packs, and shortened:
// a lease is a stub (seal.Stub), and a statement lists its documents without their hashes.

const (
	packBytes       = 32 << 10 // after which a pack ends, before compression
	leasesPerRecord = 64       // of tagLeases
	openSealsMax    = 4096     // that a table caches
)

// openSeal is what a table has decoded of a seal.
type openSeal struct {
	leaves []byte      // the hashes of its documents, if it is compacted
	tree   seal.Hashes // all stored hashes; nil: not needed yet
	packs  map[int64][][]byte
}

func (t table) open(index int64) *openSeal {
	if t.seals[index] == nil {
		if len(t.seals) >= openSealsMax {
			clear(t.seals)
		}
		t.seals[index] = &openSeal{leaves: t.get(key(tagLeaves, index)), packs: map[int64][][]byte{}}
	}
	return t.seals[index]
}

// tree returns the stored hashes of a seal's documents.
func (t table) tree(index int64) seal.Hashes {
	s := t.open(index)
	if s.tree != nil {
		return s.tree
	}
	if s.leaves == nil {
		s.tree = t.must(key(tagHashes, index))
	}
	for i := range len(s.leaves) / tlog.HashSize {
		hashes, _ := tlog.StoredHashesForRecordHash(int64(i), tlog.Hash(s.leaves[i*tlog.HashSize:]), s.tree) // it has the earlier ones
		for _, hash := range hashes {
			s.tree = append(s.tree, hash[:]...)
		}
	}
	return s.tree
}

// leaf returns a document's hash.
func (t table) leaf(at place) tlog.Hash {
	if leaves := t.open(at.seal).leaves; leaves != nil {
		return tlog.Hash(leaves[at.document*tlog.HashSize:])
	}
	return tlog.Hash(t.tree(at.seal)[tlog.StoredHashIndex(0, at.document)*tlog.HashSize:])
}

// packed returns a document of a compacted seal, as its pack has it.
func (t table) packed(at place) []byte {
	found, stored := t.bucket.Cursor().Seek(key(tagPack, at.seal, at.document))
	if !bytes.HasPrefix(found, key(tagPack, at.seal)) {
		panic(fmt.Sprintf("the pack of document %v is missing", at))
	}
	packs, last := t.open(at.seal).packs, placeOf(found[1:]).document
	if packs[last] == nil {
		text, err := io.ReadAll(flate.NewReader(bytes.NewReader(checked(found, stored))))
		if err != nil {
			panic(err)
		}
		packs[last] = bytes.Split(text, []byte{0})
	}
	documents := packs[last]
	return documents[int64(len(documents))-1-(last-at.document)]
}

// appendPacks adds the records that hold a seal's shortened documents.
func appendPacks(records []record, w *flate.Writer, index int64, documents [][]byte) []record {
	first, size := 0, 0
	for i, d := range documents {
		size += len(d)
		if size < packBytes && i < len(documents)-1 {
			continue
		}
		var pack bytes.Buffer
		w.Reset(&pack)
		_, _ = w.Write(bytes.Join(documents[first:i+1], []byte{0})) // a buffer doesn't fail
		_ = w.Close()
		records = append(records, record{key(tagPack, index, int64(i)), pack.Bytes()})
		first, size = i+1, 0
	}
	return records
}

func isStatement(text []byte) bool { return bytes.HasPrefix(text, []byte("statement ")) }

// listedName returns the name in a statement's line that lists a document without its hash.
func listedName(line string) (name string, ok bool) {
	name, ok = strings.CutPrefix(strings.TrimSuffix(line, "\n"), "document ")
	return name, ok && strings.Count(name, " ") == 1
}

// withoutHashes removes the hashes from a statement that withHashes finds again.
func (t table) withoutHashes(statement []byte) (short []byte) {
	for line := range strings.Lines(string(statement)) {
		shortLine := line[:max(strings.LastIndex(line, " "), 0)] + "\n"
		if _, ok := listedName(shortLine); ok && string(t.withHashes([]byte(shortLine))) == line {
			line = shortLine
		}
		short = append(short, line...)
	}
	return short
}

func (t table) withHashes(short []byte) (statement []byte) {
	for line := range strings.Lines(string(short)) {
		if name, ok := listedName(line); ok {
			line = fmt.Sprintln("document", name, t.leaf(t.mustFind(name)))
		}
		statement = append(statement, line...)
	}
	return statement
}

// listed returns the places of the documents that a shortened statement lists, in the order of the log.
func (t table) listed(short []byte) (places []place) {
	for line := range strings.Lines(string(short)) {
		if name, ok := listedName(line); ok {
			places = append(places, t.mustFind(name))
		}
	}
	return places
}

// statementPrefix returns how the tagParty keys of a statement and of its documents begin.
func statementPrefix(statement []byte) []byte {
	name, _, _ := bytes.Cut(statement, []byte("\n"))
	fields := strings.Fields(string(name)) // statement DAY PARTY
	return partyKey(fields[2], fields[1])
}

func leasesKey(id ledger.LeaseID) []byte { return key(tagLeases, int64(id/leasesPerRecord)) }

// appendLease adds a lease to its tagLeases record.
func appendLease(stored []byte, id ledger.LeaseID, at place) []byte {
	stored = append(slices.Clip(stored), byte(id%leasesPerRecord))
	stored = binary.AppendUvarint(stored, uint64(at.seal))
	return binary.AppendUvarint(stored, uint64(at.document))
}

// findLease returns the place of a lease in a compacted seal.
func (t table) findLease(id ledger.LeaseID) (place, bool) {
	for rest := t.get(leasesKey(id)); len(rest) > 0; {
		index, n := binary.Uvarint(rest[1:])
		document, m := binary.Uvarint(rest[1+n:])
		if rest[0] == byte(id%leasesPerRecord) {
			return place{int64(index), int64(document)}, true
		}
		rest = rest[1+n+m:]
	}
	return place{}, false
}

// item is a document with its proofs. The document may be a stub still, which Notary.rebuild replaces.
type item struct {
	receipt.Item
	hash tlog.Hash // of the whole document
}

func (it *item) isStub() bool { return tlog.RecordHash(it.Document) != it.hash }
