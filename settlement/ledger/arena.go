package ledger

import (
	"encoding/binary"
	"math"
	"slices"
)

// chunkBytes is how many bytes an arena's chunk has, unless a single record
// needs more.
const chunkBytes = 1 << 16

// arena keeps the ledger's texts: records of one or more strings, which never
// change. Its chunks hold no pointers, so they cost the collector nothing, and a
// capture shares them without copying.
//
// A chunk is freed with its last record. Records that will probably be dropped have chunks of
// their own, and one that stays after all is moved out, so that it doesn't keep its chunk.
type arena struct {
	chunks           [][]byte // in full length from the start; nil: freed
	uses             []chunkUse
	lasting, passing cursor
	borrowed         bool // chunks and uses are another arena's: see fork
}

type chunkUse struct {
	records int32
	passing bool
}

// cursor is where the next record goes.
type cursor struct{ chunk, free int }

// textRef is where a record begins: its chunk's number and, in the low 16 bits,
// the offset in it.
type textRef uint64

// add keeps a record, which appendText made.
func (a *arena) add(record []byte) textRef { return a.put(&a.lasting, record) }

// addPassing keeps a record that will probably be dropped.
func (a *arena) addPassing(record []byte) textRef { return a.put(&a.passing, record) }

func (a *arena) put(c *cursor, record []byte) textRef {
	if a.borrowed {
		*a = arena{chunks: slices.Clone(a.chunks), uses: slices.Clone(a.uses)}
	}
	if c.free < len(record) || a.chunks[c.chunk] == nil {
		*c = cursor{chunk: len(a.chunks), free: max(chunkBytes, len(record))}
		a.chunks = append(a.chunks, make([]byte, c.free))
		a.uses = append(a.uses, chunkUse{passing: c == &a.passing})
	}
	chunk := a.chunks[c.chunk]
	at := len(chunk) - c.free
	c.free -= copy(chunk[at:], record)
	a.uses[c.chunk].records++
	return textRef(c.chunk<<16 | at)
}

// drop lets go of a record.
func (a *arena) drop(r textRef) {
	use := &a.uses[r>>16]
	use.records--
	if use.records == 0 {
		a.chunks[r>>16] = nil
	}
}

func (a *arena) isPassing(r textRef) bool { return a.uses[r>>16].passing }

// keep moves a passing record of some strings among the lasting ones.
func (a *arena) keep(r textRef, strings int) textRef {
	moved := a.add(a.prefix(r, strings))
	a.drop(r)
	return moved
}

// prefix returns the first strings of a record, with their lengths.
func (a *arena) prefix(r textRef, strings int) []byte {
	b, n := a.from(r), 0
	for range strings {
		n += 2 + int(binary.LittleEndian.Uint16(b[n:]))
	}
	return b[:n]
}

// view returns the texts as they are now, for reading.
func (a *arena) view() arena { return arena{chunks: slices.Clone(a.chunks)} }

// from is what is kept from a record on: the record, and what follows it. The
// strings carry their lengths, so a record that begins with the bytes of some
// strings has just those.
func (a *arena) from(r textRef) []byte { return a.chunks[r>>16][r&(chunkBytes-1):] }

// text is the string of number i, from 0, of a record, for reading.
func (a *arena) text(r textRef, i int) []byte {
	b := a.from(r)
	for ; i > 0; i-- {
		b = b[2+int(binary.LittleEndian.Uint16(b)):]
	}
	n := 2 + int(binary.LittleEndian.Uint16(b))
	return b[2:n:n]
}

// textMax is the longest string that a record can have.
const textMax = math.MaxUint16

// appendText appends a string to a record that is being made. All input is
// checked for far narrower limits beforehand.
func appendText[T string | []byte](record []byte, s T) []byte {
	if len(s) > textMax {
		panic("ledger: a text beyond every limit")
	}
	record = binary.LittleEndian.AppendUint16(record, uint16(len(s)))
	return append(record, s...)
}
