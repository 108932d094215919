package journal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Condensed is a set of leases' entries as of one moment.
type Condensed struct {
	Leases  [][]ledger.Entry // in the order asked for; empty for an unknown lease
	Entries uint64           // the last entry that is in it
	Digest  ledger.Digest    // of the block that made that entry
}

// Condense returns the entries of leases, condensed: facts of a kind are
// represented by the last one, usage by the last record, and transfers that
// differ in no more than amount, time and reference by their sum. All are as of
// one moment: now, or where before isn't 0, just before then.
func (j *Journal) Condense(ctx context.Context, ids []ledger.LeaseID, before ledger.Time) (*Condensed, error) {
	return j.condense(ctx, ids, before, false)
}

// Sums totals the leases' transfers before a time. Unlike Condense, it also merges transfers at
// different rates, under the last rate. It takes no longer for an old lease than for a new one.
func (j *Journal) Sums(ctx context.Context, ids []ledger.LeaseID, before ledger.Time) (*Condensed, error) {
	return j.condense(ctx, ids, before, true)
}

func (j *Journal) condense(ctx context.Context, ids []ledger.LeaseID, before ledger.Time, brief bool) (*Condensed, error) {
	c := condensing{j: j, leases: make([]condensedLease, len(ids))}
	for i, id := range ids {
		c.leases[i] = condensedLease{id: id, at: i, sum: leaseSum{brief: brief}}
	}
	slices.SortFunc(c.leases, func(a, b condensedLease) int { return cmp.Compare(a.id, b.id) })
	keys := make([]uint64, len(ids))
	all := make([]int, len(ids))
	for i := range c.leases {
		keys[i], all[i] = uint64(c.leases[i].id), i
	}
	// The growing last segment is read under the same hold of the lock as the journal's shape. Otherwise the sums could
	// include a block that the returned digest doesn't cover. Earlier segments don't change.
	j.mu.RLock()
	s, err := j.shapeNow()
	var tail pieces
	if err == nil && len(s.segs) > 0 && before == 0 {
		tail, err = c.find(&s, len(s.segs)-1, j.tailPart(), all, 0)
	}
	j.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	last := s.seq
	if before != 0 && last > 0 {
		next, err := j.blockFrom(s, before)
		if err != nil {
			return nil, err
		}
		last = next - 1
		// A closed period's bill names the last entry and the digest of that period. With the journal's present end, the
		// same bill would change with every new block.
		if last < s.seq {
			if s.entries, s.digest, err = j.upTo(ctx, last); err != nil {
				return nil, err
			}
		}
	}
	read := reader{j: j}
	defer read.close()
	w := walk{j: j, s: s, of: sectionLeases, keys: keys, visit: func(i int, which []int) (bool, error) {
		if before == 0 && i == len(s.segs)-1 {
			return true, c.add(ctx, &read, &tail)
		}
		cut := uint64(0)
		if before != 0 && (i == len(s.segs)-1 || s.segs[i+1].first > last+1) {
			cut = last
		}
		var in pieces
		err := j.ask(i, func(p index) (err error) { in, err = c.find(&s, i, p, which, cut); return err })
		if err != nil {
			return false, err
		}
		return true, c.add(ctx, &read, &in)
	}}
	if last > 0 {
		if brief {
			w.until = segmentOf(s.segs, last) // which may be cut
			w.take = func(k int, sums []ledger.Entry) { c.leases[k].sum.addAll(sums) }
		}
		if err := w.segments(ctx, 0, segmentOf(s.segs, last)+1); err != nil {
			return nil, err
		}
	}
	out := &Condensed{Leases: make([][]ledger.Entry, len(ids)), Entries: s.entries, Digest: s.digest}
	for i := range c.leases {
		l := &c.leases[i]
		if out.Leases[l.at], err = l.sum.entries(); err != nil {
			return nil, fmt.Errorf("read the journal of lease %d: %w", l.id, err)
		}
	}
	return out, nil
}

// upTo returns how many entries there are up to a block, and its digest.
func (j *Journal) upTo(ctx context.Context, block uint64) (entries uint64, digest ledger.Digest, err error) {
	if block == 0 {
		return 0, digest, nil
	}
	r := reader{j: j}
	defer r.close()
	b, err := r.block(ctx, block)
	if err != nil {
		return 0, digest, err
	}
	s, err := j.shape()
	if err != nil {
		return 0, digest, err
	}
	i := segmentOf(s.segs, block)
	ref, err := j.ref(i, int(block-s.segs[i].first))
	return s.segs[i].before + uint64(ref.before) + uint64(len(b.Entries)), b.Digest, err
}

// condensing is the state of one call of Condense.
type condensing struct {
	j      *Journal
	leases []condensedLease // by id
}

type condensedLease struct {
	id  ledger.LeaseID
	at  int // in the order asked for
	sum leaseSum
}

// pieces is what one segment holds of some leases: blocks still to be read, and sums from
// its index.
type pieces struct {
	blocks []piece
	sums   []pieceSum
}

type piece struct {
	place
	lease int // of condensing.leases
}

type pieceSum struct {
	lease   int
	entries []ledger.Entry
}

// find looks leases up in a segment's index. If cut isn't 0, only blocks up to it count;
// they must then all be read, since the index's sums cover the whole segment.
func (c *condensing) find(s *shape, segment int, p index, which []int, cut uint64) (out pieces, err error) {
	var blocks []uint32
	for _, k := range which {
		l, err := p.lease(c.leases[k].id)
		if err != nil {
			return out, err
		}
		if l == nil {
			continue
		}
		head := l.blocks
		if cut != 0 {
			last := uint32(cut - s.segs[segment].first)
			head = head[:sort.Search(len(head), func(i int) bool { return head[i] > last })]
		} else {
			head = head[:min(headBlocks, len(head))]
			out.sums = append(out.sums, pieceSum{k, l.sum})
		}
		for _, b := range head {
			out.blocks = append(out.blocks, piece{place{seq: uint64(b)}, k})
		}
	}
	slices.SortFunc(out.blocks, func(a, b piece) int { return cmp.Compare(a.seq, b.seq) })
	for i := range out.blocks {
		blocks = append(blocks, uint32(out.blocks[i].seq))
	}
	places, err := s.places(p, segment, blocks)
	for i := range places {
		out.blocks[i].place = places[i]
	}
	return out, err
}

// add adds what was found to the leases' sums. Each block is read once.
func (c *condensing) add(ctx context.Context, read *reader, in *pieces) error {
	for rest := in.blocks; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].seq == rest[0].seq {
			n++
		}
		b, err := read.at(ctx, rest[0].place)
		if err != nil {
			return err
		}
		leases := make(map[ledger.LeaseID]int, n)
		for _, p := range rest[:n] {
			leases[c.leases[p.lease].id] = p.lease
		}
		for k := range b.Entries {
			if at, ok := leases[b.Entries[k].LeaseID()]; ok {
				c.leases[at].sum.add(&b.Entries[k])
			}
		}
		rest = rest[n:]
	}
	for _, s := range in.sums {
		c.leases[s.lease].sum.addAll(s.entries)
	}
	return nil
}
