package ledger

import (
	"iter"
	"slices"
)

// gap is a run of numbers that a recovery has skipped.
type gap struct {
	rows    int // that the table had then
	skipped int // by this gap and all before it
}

// numbering maps the numbers of a table's rows, which may have gaps, to their positions, which
// don't. Both begin with 1. It is replaced, never changed.
type numbering []gap

// position returns the position of a number's row. For a skipped number it returns false, and the
// position of the next row.
func (n numbering) position(id int) (int, bool) {
	before := 0
	for _, g := range n {
		if id <= g.rows+before {
			break
		}
		if id <= g.rows+g.skipped {
			return g.rows + 1, false
		}
		before = g.skipped
	}
	return id - before, true
}

// number returns the number of the row at a position, which may be the next one to be added.
func (n numbering) number(position int) int {
	for _, g := range slices.Backward(n) {
		if position > g.rows {
			return position + g.skipped
		}
	}
	return position
}

// skip returns the numbering without the numbers above last, up to and including through.
func (n numbering) skip(last, through int) numbering {
	before := 0
	if len(n) > 0 {
		before = n[len(n)-1].skipped
	}
	return append(slices.Clip(n), gap{rows: last - before, skipped: before + through - last})
}

// numbered is a slab whose rows are found by their numbers.
type numbered[T any, P page[T]] struct {
	slab slab[T, P]
	gaps numbering
}

func (t *numbered[T, P]) add() (id int, row *T) {
	position, row := t.slab.add()
	return t.gaps.number(position), row
}

// get and edit take the number of a row that exists.
func (t *numbered[T, P]) get(id int) *T {
	position, _ := t.gaps.position(id)
	return t.slab.get(position)
}

func (t *numbered[T, P]) edit(id int) *T {
	position, _ := t.gaps.position(id)
	return t.slab.edit(position)
}

// has reports whether a row has the number, which may be any.
func (t *numbered[T, P]) has(id uint64) bool {
	if id == 0 || id > uint64(t.last()) {
		return false
	}
	position, ok := t.gaps.position(int(id))
	return ok && !t.slab.gone.has(uint64(position))
}

// had reports whether a row with the number was removed.
func (t *numbered[T, P]) had(id uint64) bool {
	if id > uint64(t.last()) {
		return false
	}
	position, ok := t.gaps.position(int(id))
	return ok && t.slab.gone.has(uint64(position))
}

// remove takes the number of a row that exists.
func (t *numbered[T, P]) remove(id int) {
	position, _ := t.gaps.position(id)
	t.slab.remove(position)
}

// from returns the lowest number of a row that is at least id, which must be above 0. If there is
// none, the result is above last.
func (t *numbered[T, P]) from(id int) int {
	position, _ := t.gaps.position(id)
	return t.gaps.number(t.slab.next(position - 1))
}

// find returns a copy of a row.
func (t *numbered[T, P]) find(id uint64) (row T, ok bool) {
	if !t.has(id) {
		return row, false
	}
	return *t.get(int(id)), true
}

// last returns the highest number that was used or skipped.
func (t *numbered[T, P]) last() int { return t.gaps.number(t.slab.len()+1) - 1 }

// next returns the first number above after that wasn't skipped. It may not be used yet.
func (t *numbered[T, P]) next(after uint64) uint64 {
	if after >= uint64(t.last()) {
		return after + 1
	}
	position, _ := t.gaps.position(int(after) + 1)
	return uint64(t.gaps.number(position))
}

func (t *numbered[T, P]) len() int { return t.slab.count() }

// all yields every row with its number, for reading.
func (t *numbered[T, P]) all() iter.Seq2[int, *T] {
	return func(yield func(int, *T) bool) {
		for position, row := range t.slab.all() {
			if !yield(t.gaps.number(position), row) {
				return
			}
		}
	}
}

func (t *numbered[T, P]) capture() numbered[T, P] { return numbered[T, P]{t.slab.capture(), t.gaps} }

func (t *numbered[T, P]) release() { t.slab.release() }

// leaseSet is an idSet of leases that takes no room for skipped numbers.
type leaseSet struct {
	idSet // of positions
	gaps  numbering
}

func (s *leaseSet) position(id uint64) uint64 {
	position, _ := s.gaps.position(int(id))
	return uint64(position)
}

func (s *leaseSet) has(id uint64) bool {
	position, ok := s.gaps.position(int(id))
	return ok && s.idSet.has(uint64(position))
}

// add and remove take the number of a lease that exists.
func (s *leaseSet) add(id uint64)    { s.idSet.add(s.position(id)) }
func (s *leaseSet) remove(id uint64) { s.idSet.remove(s.position(id)) }

// next returns the smallest member that is at least from.
func (s *leaseSet) next(from uint64) (id uint64, ok bool) {
	position, ok := s.idSet.next(s.position(from))
	return uint64(s.gaps.number(int(position))), ok
}
