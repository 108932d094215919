package report

import (
	"iter"
	"maps"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// cell is a group in a period, named by its first day.
type cell struct {
	day Day
	Group
}

// batch is what the index has read and not yet written.
type batch struct {
	position
	leases  map[ledger.LeaseID]*lease
	cells   sumsBy[cell] // to be added to the file's, by day and by every field
	records records      // all others
}

func newBatch(at position) *batch {
	return &batch{position: at, leases: map[ledger.LeaseID]*lease{}, cells: sumsBy[cell]{}, records: records{}}
}

func (b *batch) size() int { return len(b.leases) + len(b.cells) + len(b.records) }

// writeTo puts the records in the order of their keys: bbolt splits pages only when it
// commits, so any other order takes quadratic time.
func (b *batch) writeTo(t *table) error {
	for id, l := range b.leases {
		b.records.put(idKey(tagLease, id), l.encode())
	}
	added := b.viewSums()
	keys := slices.AppendSeq(slices.Collect(maps.Keys(added)), maps.Keys(b.records))
	slices.Sort(keys)
	for _, k := range keys {
		key := []byte(k)
		old, v := t.get(key), b.records[k]
		if s := added[k]; s != nil {
			s.addEncoded(old)
			v = s.encode()
		}
		if err := t.replace(key, old, v); err != nil {
			return err
		}
	}
	return nil
}

// viewSums returns what the cells add to each key of each view.
func (b *batch) viewSums() sumsBy[string] {
	out := sumsBy[string]{}
	var key []byte
	for c, sums := range b.cells {
		for _, s := range [...]span{{tagDay, c.day}, {tagMonth, c.day.month()}} {
			for v := range view(len(views)) {
				key = v.appendKey(key[:0], s, c.Group)
				out.at(string(key)).add(sums)
			}
		}
	}
	return out
}

// records holds values by their keys.
type records map[string][]byte

func (r records) put(key, v []byte) { r[string(key)] = slices.Clip(v) }

// under copies the records whose keys have one of the prefixes.
func (r records) under(prefixes ...[]byte) records {
	out := records{}
	for key, v := range r {
		for _, p := range prefixes {
			if len(key) >= len(p) && key[:len(p)] == string(p) {
				out[key] = v
			}
		}
	}
	return out
}

// then yields r's records as table.scan would, and then those of the table.
func (r records) then(t *table, prefix, start []byte) iter.Seq2[[]byte, value] {
	return func(yield func([]byte, value) bool) {
		for _, key := range slices.Sorted(maps.Keys(r.under(prefix))) {
			if key >= string(start) && !yield([]byte(key), r[key]) {
				return
			}
		}
		t.scan(prefix, start)(yield)
	}
}
