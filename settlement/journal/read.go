package journal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// place is where a block stands.
type place struct {
	seq    uint64
	path   string
	offset uint32
}

// place finds a block; ok is false if the journal has no such block. The one behind
// the last that was read needs no index.
func (r *reader) place(seq uint64) (at place, ok bool, err error) {
	s, err := r.j.shape()
	if err != nil || seq == 0 || seq > s.seq {
		return at, false, err
	}
	i := segmentOf(s.segs, seq)
	if r.next.seq == seq && r.next.path == s.segs[i].path {
		return r.next, true, nil
	}
	ref, err := r.j.ref(i, int(seq-s.segs[i].first))
	return place{seq, s.segs[i].path, ref.offset}, err == nil, err
}

// places finds blocks of a segment by its index.
func (s *shape) places(p index, segment int, ordinals []uint32) ([]place, error) {
	out := make([]place, len(ordinals))
	for i, n := range ordinals {
		ref, err := p.block(int(n))
		if err != nil {
			return nil, err
		}
		out[i] = place{s.segs[segment].first + uint64(n), s.segs[segment].path, ref.offset}
	}
	return out, nil
}

// ref looks a block up in a segment's index.
func (j *Journal) ref(segment, ordinal int) (ref blockRef, err error) {
	err = j.ask(segment, func(p index) error {
		ref, err = p.block(ordinal)
		return err
	})
	return ref, err
}

// reader reads blocks at their places, keeping the last used segment open.
type reader struct {
	j    *Journal
	path string
	f    Reader
	buf  []byte
	next place // behind the last block that was read
}

func (r *reader) close() {
	if r.f != nil {
		_ = r.f.Close()
	}
}

// header reads a block's frame up to its payload.
func (r *reader) header(ctx context.Context, at place) (header [frameHeader]byte, err error) {
	if at.path != r.path {
		r.close()
		r.f, r.path = nil, ""
		if r.f, err = r.j.fs.Open(at.path); err != nil {
			return header, fmt.Errorf("read journal block %d: %w", at.seq, err)
		}
		r.path = at.path
	}
	if p, ok := r.f.(*packedFile); ok {
		p.ctx = ctx
	}
	if _, err := r.f.ReadAt(header[:], int64(at.offset)); errors.Is(err, io.EOF) {
		return header, &CorruptError{File: at.path, Offset: int64(at.offset), Reason: fmt.Sprintf("block %d is beyond the file", at.seq)}
	} else if err != nil {
		return header, fmt.Errorf("read journal block %d: %w", at.seq, err)
	}
	return header, nil
}

// block reads a block that the journal has.
func (r *reader) block(ctx context.Context, seq uint64) (*wire.Block, error) {
	b, ok, err := r.find(ctx, seq)
	if err == nil && !ok {
		err = fmt.Errorf("read journal block %d: %w", seq, errMissing)
	}
	return b, err
}

// find reads a block; ok is false if the journal has no such block.
func (r *reader) find(ctx context.Context, seq uint64) (b *wire.Block, ok bool, err error) {
	at, ok, err := r.place(seq)
	if err != nil || !ok {
		return nil, false, err
	}
	b, err = r.at(ctx, at)
	return b, err == nil, err
}

// at reads a block.
func (r *reader) at(ctx context.Context, at place) (*wire.Block, error) {
	if err := r.encoded(ctx, at); err != nil {
		return nil, err
	}
	b, err := wire.DecodeBlock(r.buf)
	if err != nil {
		return nil, r.corrupt(at, err.Error(), err)
	}
	return b, nil
}

func (r *reader) corrupt(at place, reason string, err error) error {
	return &CorruptError{File: r.path, Offset: int64(at.offset), Reason: reason, Err: err}
}

// encoded reads a block's bytes into buf and checks their checksum again: the disk may
// have changed its mind since Open.
func (r *reader) encoded(ctx context.Context, at place) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	header, err := r.header(ctx, at)
	if err != nil {
		return err
	}
	n := int64(binary.LittleEndian.Uint32(header[:]))
	if size, err := r.f.Size(); err != nil {
		return fmt.Errorf("read journal block %d: %w", at.seq, err)
	} else if n > size-int64(at.offset)-frameHeader {
		return r.corrupt(at, fmt.Sprintf("block %d has a length of %d, beyond the file", at.seq, n), nil)
	}
	if int64(cap(r.buf)) < n {
		r.buf = make([]byte, n)
	}
	r.buf = r.buf[:n]
	if _, err := r.f.ReadAt(r.buf, int64(at.offset)+frameHeader); err != nil {
		return fmt.Errorf("read journal block %d: %w", at.seq, err)
	}
	if !checkFrame(header, r.buf) {
		return r.corrupt(at, fmt.Sprintf("block %d has a wrong checksum", at.seq), nil)
	}
	if seq := wire.BlockSeq(r.buf); seq != at.seq {
		return r.corrupt(at, fmt.Sprintf("block %d stands where block %d was", seq, at.seq), nil)
	}
	r.next = place{at.seq + 1, at.path, at.offset + frameHeader + uint32(n)}
	return nil
}

// digestOf reads only a block's digest.
func (j *Journal) digestOf(seq uint64) (ledger.Digest, error) {
	r := reader{j: j}
	defer r.close()
	at, _, err := r.place(seq)
	if err != nil {
		return ledger.Digest{}, err
	}
	header, err := r.header(context.Background(), at)
	if err != nil {
		return ledger.Digest{}, err
	}
	n := int64(binary.LittleEndian.Uint32(header[:]))
	if n < int64(digestSize) {
		return ledger.Digest{}, &CorruptError{File: r.path, Offset: int64(at.offset), Reason: fmt.Sprintf("block %d has a length of %d", seq, n)}
	}
	var d ledger.Digest
	if _, err := r.f.ReadAt(d[:], int64(at.offset)+frameHeader+n-int64(digestSize)); err != nil {
		return ledger.Digest{}, fmt.Errorf("read journal block %d: %w", seq, err)
	}
	return d, nil
}

// Blocks yields the blocks from sequence from on (0 is the first) up to the
// last that was appended when it gets there. An error ends it.
func (j *Journal) Blocks(from uint64) iter.Seq2[*wire.Block, error] {
	return func(yield func(*wire.Block, error) bool) {
		r := reader{j: j}
		defer r.close()
		for seq := max(from, 1); ; seq++ {
			b, ok, err := r.find(context.Background(), seq)
			if err != nil {
				yield(nil, err)
				return
			}
			if !ok || !yield(b, nil) {
				return
			}
		}
	}
}

// begun is when a segment's first block was made.
func (j *Journal) begun(segment int) ledger.Time {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.segs[segment].part.begun()
}

// EntryCount is the sequence of the last entry.
func (j *Journal) EntryCount() uint64 {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.entryCount()
}
