package journal

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// diskPart is a segment's index on disk. It keeps only the fences in memory and no file
// open, because a journal may have thousands.
type diskPart struct {
	keyFile
	meta  indexMeta
	began ledger.Time // when its first block was made
}

// openIndex opens a segment's index file. It returns an *indexError if the file is missing
// or torn.
func openIndex(fs FS, path string) (*diskPart, error) {
	d := &diskPart{keyFile: keyFile{fs: fs, path: path, sections: make([]section, sections)}}
	r := d.reader()
	defer r.close()
	var err error
	if d.end, err = r.size(); err != nil {
		return nil, err
	}
	header, err := r.span(0, int64(indexHeaderSize+blockRefSize))
	if err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(header, []byte(indexMagic)) {
		return nil, &indexError{path, fmt.Sprintf("it begins with %q, want %q", header[:len(indexMagic)], indexMagic)}
	}
	le, at := binary.LittleEndian, header[len(indexMagic):]
	d.meta = indexMeta{first: le.Uint64(at), size: int64(le.Uint64(at[8:])), blocks: le.Uint32(at[16:]), entries: le.Uint32(at[20:]),
		digest: ledger.Digest(at[24 : 24+digestSize])}
	d.began = refAt(header[indexHeaderSize:]).time
	at = at[24+digestSize:]
	for i := range d.sections {
		keys, n := le.Uint64(at[i*16:]), le.Uint64(at[i*16+8:])
		if keys > uint64(d.end) || n > uint64(d.end)/keySize {
			return nil, &indexError{path, fmt.Sprintf("section %d has %d keys at %d, beyond the file", i, n, keys)}
		}
		if d.sections[i], err = r.section(int64(keys), int(n), int64(keys)+int64(n)*keySize); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// ask opens the index file, runs the queries, and closes it.
func (d *diskPart) ask(questions func(index) error) error {
	r := d.reader()
	defer r.close()
	return questions(&diskReader{r, d})
}

func (d *diskPart) entryCount() uint32 { return d.meta.entries }

func (d *diskPart) begun() ledger.Time { return d.began }

// diskReader answers from an index file that is open.
type diskReader struct {
	*keyReader
	part *diskPart
}

// find returns where a key's row begins and ends; ok is false if there is none.
func (d *diskReader) find(which int, key uint64) (from, to int64, ok bool, err error) {
	at, ok, err := d.lookup(which, key)
	if err != nil || !ok {
		return 0, 0, false, err
	}
	from = int64(at.word)
	switch {
	case !at.last:
		to = int64(at.next)
	case which+1 < sections:
		to = d.part.sections[which+1].keys
	default:
		to = d.end
	}
	return from, to, true, nil
}

func (d *diskReader) row(which int, key uint64) ([]byte, error) {
	from, to, ok, err := d.find(which, key)
	if err != nil || !ok {
		return nil, err
	}
	return d.span(from, to)
}

func refAt(b []byte) blockRef {
	le := binary.LittleEndian
	return blockRef{offset: le.Uint32(b), before: le.Uint32(b[4:]), time: ledger.Time(le.Uint64(b[8:]))}
}

func (d *diskReader) block(ordinal int) (blockRef, error) {
	at := int64(indexHeaderSize + blockRefSize*ordinal)
	b, err := d.span(at, at+blockRefSize)
	if err != nil {
		return blockRef{}, err
	}
	return refAt(b), nil
}

// varints reads a row.
type varints struct {
	path string
	rest []byte
	err  error
}

func (v *varints) unsigned() uint64 {
	n, k := binary.Uvarint(v.rest)
	return v.took(n, k)
}

func (v *varints) signed() int64 {
	n, k := binary.Varint(v.rest)
	return int64(v.took(uint64(n), k))
}

func (v *varints) took(n uint64, k int) uint64 {
	if k <= 0 {
		v.err = &indexError{v.path, "a row is cut short"}
		v.rest = nil
		return 0
	}
	v.rest = v.rest[k:]
	return n
}

func (d *diskReader) lease(id ledger.LeaseID) (*leasePart, error) {
	data, err := d.row(sectionLeases, uint64(id))
	if err != nil || data == nil {
		return nil, err
	}
	v := varints{path: d.path, rest: data}
	n := v.unsigned()
	out := &leasePart{}
	at := uint32(0)
	for range min(n, uint64(d.part.meta.blocks)) {
		at += uint32(v.unsigned())
		out.blocks = append(out.blocks, at)
	}
	if n <= headBlocks {
		return out, v.err
	}
	out.sum = v.entries()
	return out, v.err
}

// entries reads those that leaseSum.encode wrote.
func (v *varints) entries() (out []ledger.Entry) {
	for len(v.rest) > 0 {
		size := v.unsigned()
		if size == 0 || size > uint64(len(v.rest)) { // 0: the filling of the last page
			break
		}
		e, err := wire.DecodeEntry(v.rest[:size])
		if err != nil {
			v.err = &indexError{v.path, err.Error()}
			break
		}
		out, v.rest = append(out, e), v.rest[size:]
	}
	return out
}

func (d *diskReader) account(id ledger.AccountID) ([]move, error) {
	data, err := d.row(sectionAccounts, uint64(id))
	if err != nil || data == nil {
		return nil, err
	}
	v := varints{path: d.path, rest: data}
	v.signed()
	var out []move
	var last move
	for len(v.rest) > 0 {
		last.block += uint32(v.unsigned())
		last.after += v.signed()
		out = append(out, last)
	}
	return out, v.err
}

func (d *diskReader) net(id ledger.AccountID) (int64, bool, error) {
	from, to, ok, err := d.find(sectionAccounts, uint64(id))
	if err != nil || !ok {
		return 0, false, err
	}
	data, err := d.span(from, min(to, from+binary.MaxVarintLen64))
	if err != nil {
		return 0, false, err
	}
	v := varints{path: d.path, rest: data}
	return v.signed(), true, v.err
}

func (d *diskReader) opened(t table, key uint64) ([]ledger.LeaseID, error) {
	data, err := d.row(t.section(), key)
	if err != nil || data == nil {
		return nil, err
	}
	v := varints{path: d.path, rest: data}
	var out []ledger.LeaseID
	var last ledger.LeaseID
	for len(v.rest) > 0 {
		delta := v.unsigned()
		if delta == 0 { // the filling of the last page: ids grow
			break
		}
		last += ledger.LeaseID(delta)
		out = append(out, last)
	}
	return out, v.err
}
