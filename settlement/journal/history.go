package journal

import (
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// Every read takes the caller's context, and ends soon after it.

// Range bounds what of a history is wanted. Zero values don't bound.
type Range struct {
	After    uint64      // entries with a larger sequence
	From, To ledger.Time // entries at From or later and before To
	Limit    int         // at most this many
}

// EntriesOfLease returns the entries about a lease, in order: its terms, its
// usage, every transfer for it, refused records that named it, its end. None
// for an unknown lease.
func (j *Journal) EntriesOfLease(ctx context.Context, id ledger.LeaseID, r Range) ([]ledger.Entry, error) {
	return j.collect(ctx, r, sectionLeases, []uint64{uint64(id)}, func(p index) ([]uint32, error) {
		l, err := p.lease(id)
		if l == nil {
			return nil, err
		}
		return l.blocks, err
	}, func(e *ledger.Entry) bool { return e.LeaseID() == id })
}

// EntriesOfAccounts returns the entries that move money of one of the accounts
// or open it, in order.
func (j *Journal) EntriesOfAccounts(ctx context.Context, ids []ledger.AccountID, r Range) ([]ledger.Entry, error) {
	return j.collect(ctx, r, sectionAccounts, sortedKeys(ids), func(p index) ([]uint32, error) {
		var blocks []uint32
		for _, id := range ids {
			moves, err := p.account(id)
			if err != nil {
				return nil, err
			}
			for _, m := range moves {
				blocks = append(blocks, m.block)
			}
		}
		slices.Sort(blocks)
		return slices.Compact(blocks), nil
	}, func(e *ledger.Entry) bool {
		return slices.ContainsFunc(ids, func(id ledger.AccountID) bool { return concerns(e, id) })
	})
}

// BlockOfEntry returns the block that made an entry, with its commands.
func (j *Journal) BlockOfEntry(ctx context.Context, seq uint64) (*wire.Block, error) {
	s, err := j.shape()
	if err != nil {
		return nil, err
	}
	if seq == 0 || seq > s.entries {
		return nil, fmt.Errorf("the journal has no entry %d", seq)
	}
	block, err := j.blockOfEntry(s, seq)
	if err != nil {
		return nil, err
	}
	read := reader{j: j}
	defer read.close()
	return read.block(ctx, block)
}

// Entry returns one entry; false if the journal doesn't have it.
func (j *Journal) Entry(ctx context.Context, seq uint64) (ledger.Entry, bool, error) {
	s, err := j.shape()
	if err != nil || seq == 0 || seq > s.entries {
		return ledger.Entry{}, false, err
	}
	b, err := j.BlockOfEntry(ctx, seq)
	if err != nil {
		return ledger.Entry{}, false, err
	}
	at := slices.IndexFunc(b.Entries, func(e ledger.Entry) bool { return e.Seq == seq })
	if at < 0 {
		return ledger.Entry{}, false, nil
	}
	return b.Entries[at], true, nil
}

func sortedKeys[ID ~uint32 | ~uint64](ids []ID) []uint64 {
	out := make([]uint64, len(ids))
	for i, id := range ids {
		out[i] = uint64(id)
	}
	slices.Sort(out)
	return out
}

// collect reads the blocks that the segments' indexes name for some keys, where
// they are in range, and keeps the entries that are wanted.
func (j *Journal) collect(ctx context.Context, r Range, section int, keys []uint64, blocks func(index) ([]uint32, error), want func(*ledger.Entry) bool) ([]ledger.Entry, error) {
	s, err := j.shape()
	if err != nil || s.seq == 0 {
		return nil, err
	}
	first, last, err := j.span(s, r)
	if err != nil || first > last {
		return nil, err
	}
	read := reader{j: j}
	defer read.close()
	var out []ledger.Entry
	w := walk{j: j, s: s, of: section, keys: keys, visit: func(i int, _ []int) (bool, error) {
		var places []place
		err := j.ask(i, func(p index) error {
			in, err := blocks(p)
			if err != nil {
				return err
			}
			from, _ := slices.BinarySearchFunc(in, first, func(n uint32, seq uint64) int { return compareUint(s.segs[i].first+uint64(n), seq) })
			if in = in[from:]; r.Limit > 0 { // each block has a wanted entry, but the first may have it before the range
				in = in[:min(len(in), r.Limit-len(out)+1)]
			}
			places, err = s.places(p, i, in)
			return err
		})
		if err != nil {
			return false, err
		}
		for _, at := range places {
			if at.seq > last {
				return false, nil
			}
			b, err := read.at(ctx, at)
			if err != nil {
				return false, err
			}
			for k := range b.Entries {
				if e := &b.Entries[k]; e.Seq > r.After && want(e) {
					out = append(out, *e)
					if r.Limit > 0 && len(out) == r.Limit {
						return false, nil
					}
				}
			}
		}
		return true, nil
	}}
	if err := w.segments(ctx, segmentOf(s.segs, first), segmentOf(s.segs, last)+1); err != nil {
		return nil, err
	}
	return out, nil
}

func compareUint(a, b uint64) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

// span returns the first and the last block that a range can touch.
func (j *Journal) span(s shape, r Range) (first, last uint64, err error) {
	first, last = 1, s.seq
	if r.After > 0 {
		if r.After >= s.entries {
			return 1, 0, nil
		}
		if first, err = j.blockOfEntry(s, r.After+1); err != nil {
			return 0, 0, err
		}
	}
	if r.From != 0 {
		from, err := j.blockFrom(s, r.From)
		if err != nil {
			return 0, 0, err
		}
		first = max(first, from)
	}
	if r.To != 0 {
		to, err := j.blockFrom(s, r.To)
		if err != nil {
			return 0, 0, err
		}
		last = to - 1
	}
	return first, last, nil
}

// blockOfEntry is the block that holds an entry, which must exist.
func (j *Journal) blockOfEntry(s shape, entry uint64) (uint64, error) {
	i := sort.Search(len(s.segs), func(i int) bool { return s.segs[i].before >= entry }) - 1
	return j.search(s, i, func(b blockRef) bool { return s.segs[i].before+uint64(b.before) >= entry }, -1)
}

// blockFrom is the first block at t or later; one past the last if there is
// none.
func (j *Journal) blockFrom(s shape, t ledger.Time) (uint64, error) {
	i := sort.Search(len(s.segs), func(i int) bool { return j.begun(i) >= t }) - 1
	if i < 0 {
		return 1, nil
	}
	return j.search(s, i, func(b blockRef) bool { return b.time >= t }, 0)
}

// search is the sequence of the first block of a segment for which is holds,
// plus shift; one past the segment's last if it holds for none.
func (j *Journal) search(s shape, segment int, is func(blockRef) bool, shift int) (uint64, error) {
	n := s.seq + 1 - s.segs[segment].first
	if segment+1 < len(s.segs) {
		n = s.segs[segment+1].first - s.segs[segment].first
	}
	at := 0
	err := j.ask(segment, func(p index) error {
		var failed error
		at = sort.Search(int(n), func(i int) bool {
			b, err := p.block(i)
			if err != nil {
				failed = err
			}
			return is(b)
		})
		return failed
	})
	return s.segs[segment].first + uint64(at+shift), err
}
