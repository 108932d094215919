package journal

import (
	"encoding/binary"
	"fmt"
	"sort"
)

// A section is a table in a file of pages: sorted keys, each with a word. The
// fences, every fenceEvery-th key, are kept in memory.
const (
	keySize    = 16
	fenceEvery = 256
)

type section struct {
	keys   int64 // where they begin
	n      int
	fences []uint64
}

func fences(keys int) int { return (keys + fenceEvery - 1) / fenceEvery }

// keyFile is a file of pages with sections.
type keyFile struct {
	fs       FS
	path     string
	end      int64 // of the content, at most
	sections []section
}

// keyReader looks keys up in a file. It caches the keys between two fences, so lookups in
// order read each page once.
type keyReader struct {
	*pages
	*keyFile
	near []byte // keys, from the first of a group on, and one more
	of   int    // the section that they are of
	at   int    // the group's number, from 1; 0: there are none
}

func (k *keyFile) reader() *keyReader {
	return &keyReader{pages: &pages{fs: k.fs, name: k.path}, keyFile: k}
}

// span reads the content from one offset to another.
func (r *keyReader) span(from, to int64) ([]byte, error) {
	if from < 0 || to < from || to > r.end {
		return nil, &indexError{r.path, fmt.Sprintf("it has no bytes %d to %d", from, to)}
	}
	out := make([]byte, to-from)
	return out, r.read(out, from)
}

// section reads where n keys are from an offset on, and their fences at another.
func (r *keyReader) section(keys int64, n int, at int64) (section, error) {
	s := section{keys: keys, n: n}
	b, err := r.span(at, at+int64(8*fences(n)))
	if err != nil {
		return s, err
	}
	s.fences = make([]uint64, fences(n))
	for i := range s.fences {
		s.fences[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return s, nil
}

// found holds the value of a key and of the next key.
type found struct {
	word, next uint64
	last       bool // there is no next
}

// lookup finds a key in a section.
func (r *keyReader) lookup(which int, key uint64) (f found, ok bool, err error) {
	s := &r.sections[which]
	group := sort.Search(len(s.fences), func(i int) bool { return s.fences[i] > key })
	if group == 0 {
		return f, false, nil
	}
	if group != r.at || which != r.of {
		first := (group - 1) * fenceEvery
		r.at = 0
		r.near, err = r.span(s.keys+int64(first*keySize), s.keys+int64(min(first+fenceEvery+1, s.n)*keySize))
		if err != nil {
			return f, false, err
		}
		r.of, r.at = which, group
	}
	le, n := binary.LittleEndian, len(r.near)/keySize
	i := sort.Search(n, func(i int) bool { return le.Uint64(r.near[i*keySize:]) >= key })
	if i == n || le.Uint64(r.near[i*keySize:]) != key {
		return f, false, nil
	}
	f.word, f.last = le.Uint64(r.near[i*keySize+8:]), i+1 == n
	if !f.last {
		f.next = le.Uint64(r.near[(i+1)*keySize+8:])
	}
	return f, true, nil
}
