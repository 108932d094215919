package ledger

import (
	"math/bits"
	"slices"
)

// Run is a range of a table's rows that were removed, from First up to and including Last.
type Run struct{ First, Last uint32 }

// Fields implements Lister.
func (r *Run) Fields(f *Fields) {
	Num(f, "first", &r.First)
	Num(f, "last", &r.Last)
}

// has reports whether a row has the number, which may be any.
func (s *slab[T, P]) has(id int) bool { return id > 0 && id <= s.n && !s.gone.has(uint64(id)) }

// count returns how many rows there are.
func (s *slab[T, P]) count() int { return s.n - s.gone.n }

// next returns the number of the first row above after, or a number above len.
func (s *slab[T, P]) next(after int) int { return int(s.gone.nextAbsent(uint64(after) + 1)) }

// remove removes a row, and frees its page if that has no other. The other rows keep their numbers.
func (s *slab[T, P]) remove(id int) {
	var zero T
	*s.edit(id) = zero
	s.gone.add(uint64(id))
	at := uint(id-1) / s.rows()
	for i := s.rows(); i > 0; i-- {
		if !s.gone.has(uint64(at*s.rows() + i)) {
			return
		}
	}
	s.pages[at] = nil
}

// firstFree returns the lowest number without a row. A table whose numbers nobody else knows uses
// them again, so that a few old rows don't keep a page each.
func (s *slab[T, P]) firstFree() int {
	if free, ok := s.gone.next(0); ok {
		return int(free)
	}
	return s.n + 1
}

// addAt adds a row under a number that was removed, or under the next one.
func (s *slab[T, P]) addAt(id int) *T {
	if id > s.n {
		_, row := s.add()
		return row
	}
	s.own()
	s.gone.remove(uint64(id))
	return s.fill(id)
}

// runs returns the removed rows.
func (s *slab[T, P]) runs() (runs []Run) {
	for first, ok := s.gone.next(0); ok; {
		end := s.gone.nextAbsent(first)
		runs = append(runs, Run{First: uint32(first), Last: uint32(end - 1)})
		first, ok = s.gone.next(end)
	}
	return runs
}

// expectGone makes add pass over some runs, while an empty table is restored.
func (s *slab[T, P]) expectGone(runs []Run) {
	s.ahead = runs
	s.passGone()
}

func (s *slab[T, P]) passGone() {
	if len(s.ahead) == 0 || int(s.ahead[0].First) != s.n+1 {
		return
	}
	run := s.ahead[0]
	s.ahead = s.ahead[1:]
	s.growTo(int(run.Last))
	s.gone.addRun(uint64(run.First), uint64(run.Last))
}

// addRun adds ids of which none is a member.
func (s *idSet) addRun(first, last uint64) {
	for id := first; id <= last; id++ {
		s.add(id)
		if id&63 == 0 && id+63 <= last {
			s.words[id>>6] = ^uint64(0)
			s.n += 63
			id += 63
		}
	}
}

// nextAbsent returns the smallest id from from on that is no member.
func (s *idSet) nextAbsent(from uint64) uint64 {
	for w := from >> 6; w < uint64(len(s.words)); w++ {
		if absent := ^s.words[w] >> (from & 63); absent != 0 {
			return from + uint64(bits.TrailingZeros64(absent))
		}
		from = (w + 1) << 6
	}
	return from
}

// last returns the highest member, or 0.
func (s *idSet) last() int {
	for w, word := range slices.Backward(s.words) {
		if word != 0 {
			return w<<6 + bits.Len64(word) - 1
		}
	}
	return 0
}

func (s *idSet) clone() idSet {
	return idSet{words: slices.Clone(s.words), summary: slices.Clone(s.summary), n: s.n}
}
