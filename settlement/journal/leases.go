package journal

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// LeasesOfCustomer returns the ids above after of the leases that were opened
// for a customer, in order, at most limit of them (0: all).
func (j *Journal) LeasesOfCustomer(ctx context.Context, id ledger.CustomerID, after ledger.LeaseID, limit int) ([]ledger.LeaseID, error) {
	return j.leases(ctx, byCustomer, []uint64{uint64(id)}, after, limit)
}

// LeasesOfHosts is LeasesOfCustomer for hosts.
func (j *Journal) LeasesOfHosts(ctx context.Context, ids []ledger.HostID, after ledger.LeaseID, limit int) ([]ledger.LeaseID, error) {
	return j.leases(ctx, byHost, sortedKeys(ids), after, limit)
}

func (j *Journal) leases(ctx context.Context, t table, keys []uint64, after ledger.LeaseID, limit int) ([]ledger.LeaseID, error) {
	s, err := j.shape()
	if err != nil {
		return nil, err
	}
	from := 0
	if after != 0 {
		if from, err = j.firstWith(ctx, s, after); err != nil {
			return nil, err
		}
	}
	var out []ledger.LeaseID
	w := walk{j: j, s: s, of: t.section(), keys: keys, visit: func(i int, which []int) (bool, error) {
		begin := len(out)
		err := j.ask(i, func(p index) error {
			out = out[:begin]
			for _, k := range which {
				ids, err := p.opened(t, keys[k])
				if err != nil {
					return err
				}
				from, _ := slices.BinarySearch(ids, after+1)
				out = append(out, ids[from:]...)
			}
			return nil
		})
		if err != nil {
			return false, err
		}
		slices.Sort(out[begin:]) // a later segment has later leases
		return limit == 0 || len(out) < limit, nil
	}}
	if err := w.segments(ctx, from, len(s.segs)); err != nil {
		return nil, err
	}
	if limit > 0 && len(out) > limit {
		out = out[:limit:limit]
	}
	return out, nil
}

// firstWith returns the first segment that mentions a lease, or 0. No later lease was
// opened before that segment.
func (j *Journal) firstWith(ctx context.Context, s shape, id ledger.LeaseID) (first int, err error) {
	w := walk{j: j, s: s, of: sectionLeases, keys: []uint64{uint64(id)}, visit: func(i int, _ []int) (bool, error) {
		var there *leasePart
		err := j.ask(i, func(p index) (err error) { there, err = p.lease(id); return err })
		if there != nil {
			first = i
		}
		return there == nil, err
	}}
	return first, w.segments(ctx, 0, len(s.segs))
}

// LeasesActive returns, in order, up to limit ids between after and below of leases with
// entries between from and to. It may include leases with entries shortly outside that
// period.
func (j *Journal) LeasesActive(ctx context.Context, from, to ledger.Time, after, below ledger.LeaseID, limit int) ([]ledger.LeaseID, error) {
	s, err := j.shape()
	if err != nil || s.seq == 0 {
		return nil, err
	}
	first, last, err := j.span(s, Range{From: from, To: to})
	if err != nil || first > last {
		return nil, err
	}
	var out, part []ledger.LeaseID
	err = j.cover(ctx, s, segmentOf(s.segs, first), segmentOf(s.segs, last)+1, func(g *keyReader) (err error) {
		part, err = g.leasesBetween(after, below, from, limit)
		return err
	}, func(p index) (err error) {
		part, err = p.leasesBetween(after, below, from, limit)
		return err
	}, func() {
		out = append(out, part...)
		slices.Sort(out)
		out = slices.Compact(out)
		out = out[:min(limit, len(out))]
	})
	return out, err
}

// leasesBetween returns the first leases of an index above after and below a bound.
func (r *keyReader) leasesBetween(after, below ledger.LeaseID, _ ledger.Time, limit int) ([]ledger.LeaseID, error) {
	s := &r.sections[sectionLeases]
	group, _ := slices.BinarySearch(s.fences, uint64(after)+1)
	var out []ledger.LeaseID
	for i := max(group-1, 0) * fenceEvery; i < s.n; i += fenceEvery {
		b, err := r.span(s.keys+int64(i*keySize), s.keys+int64(min(i+fenceEvery, s.n)*keySize))
		if err != nil {
			return nil, err
		}
		for ; len(b) > 0; b = b[keySize:] {
			id := ledger.LeaseID(binary.LittleEndian.Uint64(b))
			if id >= below || len(out) == limit {
				return out, nil
			}
			if id > after {
				out = append(out, id)
			}
		}
	}
	return out, nil
}
