package journal

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/joulecloud/joule/settlement/ledger"
)

// groupOf is how many segments, or smaller groups, a group has: its members.
const groupOf = 16

// group is an index over consecutive segments. For each lease, account, customer and host
// it has a bitmap of the members that mention it, and for each account the net change of
// its balance. Reads use it to skip segments.
//
// Its file is journal-<first block>.jx1 if its members are segments, .jx2 if they are such
// groups, and so on. The file has sections as a segment's index has, then their fences,
// then a page with the groupID.
type group struct {
	keyFile
	damaged atomic.Bool // reads skip it until it is rebuilt
}

// The sections of a group are those of a segment's index, and two more.
const (
	sectionSums = sections + iota // by how much an account's balance changes
	sectionRuns                   // where the sums of a lease are (see runs.go)
	groupSections
)

const (
	groupMagic       = "joule group 1\n\x00\x00"
	groupTrailerSize = len(groupMagic) + digestSize + groupSections*16 + 8
)

func groupPath(segment string, level int) string { return fmt.Sprint(indexPath(segment), level) }

// groupID identifies the exact content of a group's segments. ok is false if one has no
// index on disk yet.
func groupID(members []segment) (id ledger.Digest, ok bool) {
	h := sha256.New()
	for i := range members {
		d, ok := members[i].part.(*diskPart)
		if !ok {
			return id, false
		}
		h.Write(d.meta.append(nil))
	}
	return ledger.Digest(h.Sum(nil)), true
}

// openGroup opens a group's file. It returns an *indexError if the file is missing, torn,
// or doesn't match id.
func openGroup(fs FS, path string, id ledger.Digest) (*group, error) {
	g := &group{keyFile: keyFile{fs: fs, path: path, sections: make([]section, groupSections)}}
	r := g.reader()
	defer r.close()
	var err error
	if g.end, err = r.size(); err != nil {
		return nil, err
	}
	last := max(g.end-pageBody, 0)
	b, err := r.span(last, last+int64(groupTrailerSize))
	if err != nil {
		return nil, err
	}
	rest, ok := bytes.CutPrefix(b, append([]byte(groupMagic), id[:]...))
	if !ok {
		return nil, &indexError{path, "it is of other segments"}
	}
	le := binary.LittleEndian
	at := le.Uint64(rest[16*groupSections:])
	for i := range g.sections {
		keys, n := le.Uint64(rest[16*i:]), le.Uint64(rest[16*i+8:])
		if max(keys, at) > uint64(g.end) || n > uint64(g.end)/keySize {
			return nil, &indexError{path, fmt.Sprintf("section %d has %d keys at %d, beyond the file", i, n, keys)}
		}
		if g.sections[i], err = r.section(int64(keys), int(n), int64(at)); err != nil {
			return nil, err
		}
		at += uint64(8 * fences(int(n)))
	}
	return g, nil
}

// ask opens the group's file, runs the queries, and closes it.
func (g *group) ask(questions func(*keyReader) error) error {
	r := g.reader()
	defer r.close()
	return questions(r)
}

// encodeGroup writes a group's file: the members' merged keys and, unless runs is nil, the
// sums of long leases. It calls throttle now and then, and stops at its error.
func encodeGroup(w *pageWriter, id ledger.Digest, members []*keyFile, runs *rowList, throttle func() error) error {
	le := binary.LittleEndian
	var list []byte
	var marks [][]byte
	note := func(begin int64, n int, fences []byte) {
		list = le.AppendUint64(list, uint64(begin))
		list = le.AppendUint64(list, uint64(n))
		marks = append(marks, fences)
	}
	for which := range sectionRuns {
		begin := w.offset()
		n, fences, err := mergeKeys(w, which, members, throttle)
		if err != nil {
			return err
		}
		note(begin, n, fences)
	}
	if runs == nil {
		note(0, 0, nil)
	} else {
		at := uint64(w.offset())
		w.write(runs.data)
		begin, fences := w.offset(), []byte(nil)
		for i, r := range runs.rows {
			if i%fenceEvery == 0 {
				fences = le.AppendUint64(fences, r.key)
			}
			w.write(le.AppendUint64(le.AppendUint64(nil, r.key), at+uint64(r.from)))
		}
		note(begin, len(runs.rows), fences)
	}
	list = le.AppendUint64(list, uint64(w.offset()))
	for _, fences := range marks {
		w.write(fences)
	}
	w.endPage()
	w.write([]byte(groupMagic))
	w.write(id[:])
	w.write(list)
	return nil
}

// mergeKeys writes one section, and returns how many keys it has and its fences.
func mergeKeys(w *pageWriter, which int, members []*keyFile, throttle func() error) (n int, marks []byte, err error) {
	le := binary.LittleEndian
	streams := make([]*keyStream, len(members))
	defer func() {
		for _, s := range streams {
			if s != nil {
				s.close()
			}
		}
	}()
	chunk := make([]byte, runPages*pageSize)
	for i, m := range members {
		if streams[i], err = streamKeys(m, which, chunk); err != nil {
			return 0, nil, err
		}
	}
	var keys [groupOf]uint64 // the streams' next ones
	ended := 0
	look := func(i int) {
		keys[i] = streams[i].key
		if !streams[i].more {
			keys[i] = math.MaxUint64
			ended++
		}
	}
	for i := range streams {
		look(i)
	}
	rows := make([]byte, 0, fenceEvery*keySize)
	for ; ended < len(streams); n++ {
		least := keys[0]
		for _, k := range keys[1:len(streams)] {
			least = min(least, k)
		}
		var word uint64
		for i, k := range keys[:len(streams)] {
			if k != least || !streams[i].more {
				continue
			}
			if which == sectionSums {
				word += streams[i].word
			} else {
				word |= 1 << i
			}
			if err := streams[i].next(); err != nil {
				return 0, nil, err
			}
			look(i)
		}
		if n%fenceEvery == 0 {
			w.write(rows)
			rows = rows[:0]
			marks = le.AppendUint64(marks, least)
			if err := throttle(); err != nil {
				return 0, nil, err
			}
		}
		rows = le.AppendUint64(le.AppendUint64(rows, least), word)
	}
	w.write(rows)
	return n, marks, nil
}

// keyStream iterates over one section of a group's member.
type keyStream struct {
	keys     *keyReader
	sums     *keyReader // reads net changes from a segment's account rows; nil otherwise
	at       int64
	left     int
	keysRead []byte
	rest     []byte // of keysRead
	chunk    []byte // for readRun: all streams share it

	more      bool // key and word are good
	key, word uint64
}

// streamChunk is how many keys are read at once.
const streamChunk = 4000 // nearly runPages

func streamKeys(m *keyFile, which int, chunk []byte) (*keyStream, error) {
	s := &keyStream{keys: m.reader(), chunk: chunk}
	if which == sectionSums && len(m.sections) == sections {
		which, s.sums = sectionAccounts, m.reader()
	}
	s.at, s.left = m.sections[which].keys, m.sections[which].n
	if err := s.next(); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *keyStream) close() {
	s.keys.close()
	if s.sums != nil {
		s.sums.close()
	}
}

func (s *keyStream) next() (err error) {
	if len(s.rest) == 0 {
		n := min(s.left, streamChunk)
		s.more = n > 0
		if !s.more {
			return nil
		}
		if s.keysRead == nil {
			s.keysRead = make([]byte, n*keySize)
		}
		s.rest = s.keysRead[:n*keySize]
		if err := s.keys.readRun(s.rest, s.chunk, s.at); err != nil {
			return err
		}
		s.at, s.left = s.at+int64(len(s.rest)), s.left-n
	}
	before, first := s.key, !s.more
	s.key, s.word = binary.LittleEndian.Uint64(s.rest), binary.LittleEndian.Uint64(s.rest[8:])
	s.rest, s.more = s.rest[keySize:], true
	if !first && s.key <= before {
		return &indexError{s.keys.path, fmt.Sprintf("key %d follows key %d", s.key, before)}
	}
	if s.sums != nil {
		s.word, err = s.sums.firstNumber(int64(s.word))
	}
	return err
}

// firstNumber is the signed number that a row begins with.
func (r *keyReader) firstNumber(at int64) (uint64, error) {
	var b [binary.MaxVarintLen64]byte
	n := min(int64(len(b)), r.end-at)
	if at < 0 || n <= 0 {
		return 0, &indexError{r.path, fmt.Sprintf("it has no row at %d", at)}
	}
	if err := r.read(b[:n], at); err != nil {
		return 0, err
	}
	v := varints{path: r.path, rest: b[:n]}
	return uint64(v.signed()), v.err
}
