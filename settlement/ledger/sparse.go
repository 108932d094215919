package ledger

import (
	"cmp"
	"fmt"
	"slices"
)

// sparse is a small table that is sorted by its rows' ids. A capture clones it, so a list
// inside a row must be replaced, not changed.
type sparse[T interface{ rowID() uint32 }] []T

func (s sparse[T]) search(id uint32) (int, bool) {
	return slices.BinarySearchFunc(s, id, func(row T, id uint32) int { return cmp.Compare(row.rowID(), id) })
}

func (s sparse[T]) get(id uint32) (row T, ok bool) {
	if i, ok := s.search(id); ok {
		return s[i], true
	}
	return row, false
}

func (s *sparse[T]) put(row T) {
	if i, ok := s.search(row.rowID()); ok {
		(*s)[i] = row
	} else {
		*s = slices.Insert(*s, i, row)
	}
}

func (s *sparse[T]) remove(id uint32) {
	if i, ok := s.search(id); ok {
		*s = slices.Delete(*s, i, i+1)
	}
}

// restore takes a snapshot's rows, whose ids must rise and be at most last.
func (s *sparse[T]) restore(what string, rows []T, last int, validate func(*check, T)) error {
	var previous uint32
	for _, row := range rows {
		var ck check
		ck.within("id", uint64(row.rowID()), uint64(previous)+1, uint64(last))
		if ck.msg == "" {
			validate(&ck, row)
		}
		if res, ok := ck.result(); !ok {
			return fmt.Errorf("restore %s %d: %w", what, row.rowID(), res.Err())
		}
		previous = row.rowID()
	}
	*s = slices.Clone(rows)
	return nil
}
