package journal

import (
	"context"
	"errors"

	"github.com/joulecloud/joule/settlement/ledger"
)

// walk visits the segments that mention some keys. Where a group is missing, it visits all
// of that group's segments.
type walk struct {
	j    *Journal
	s    shape
	of   int      // the section
	keys []uint64 // sorted
	// visit is called for each segment in order, with the indexes of the keys that may be in
	// it. It returns false to stop.
	visit func(segment int, which []int) (more bool, err error)
	// take, unless nil, gets a lease's sums from each group that has them and ends before the
	// segment until. Those groups' segments aren't visited for the lease.
	take  func(key int, sums []ledger.Entry)
	until int
}

// run is a lease's sums from one group.
type run struct {
	key  int
	sums []ledger.Entry
}

// segments walks from one segment up to another.
func (w *walk) segments(ctx context.Context, from, to int) error {
	which := make([]int, len(w.keys))
	for i := range which {
		which[i] = i
	}
	_, err := w.within(ctx, from, to, len(w.s.groups), which)
	return err
}

// within walks the segments from..to, using groups up to level top.
func (w *walk) within(ctx context.Context, from, to, top int, which []int) (more bool, err error) {
	for at := from; at < to; {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		level := top
		for level > 0 && w.s.groups.at(level, at) == nil {
			level--
		}
		if level == 0 {
			if more, err := w.visit(at, which); err != nil || !more {
				return false, err
			}
			at++
			continue
		}
		g := w.s.groups.at(level, at)
		if g == nil {
			continue // found damaged just now
		}
		size := extent(level)
		begin := at / size * size
		members, runs, err := w.members(g, which, begin+size <= w.until)
		if w.j.markIfDamaged(g, err) {
			continue
		}
		if err != nil {
			return false, err
		}
		for _, r := range runs {
			w.take(r.key, r.sums)
		}
		one := size / groupOf
		for i, which := range members {
			lo, hi := max(from, begin+i*one), min(to, begin+(i+1)*one)
			if len(which) == 0 || lo >= hi {
				continue
			}
			if more, err := w.within(ctx, lo, hi, level-1, which); err != nil || !more {
				return false, err
			}
		}
		at = begin + size
	}
	return true, nil
}

// members returns which keys each member of a group mentions. With sums, keys for which the
// group has sums are returned as runs instead.
func (w *walk) members(g *group, which []int, sums bool) (out [groupOf][]int, runs []run, err error) {
	err = g.ask(func(r *keyReader) error {
		rest := which
		if sums {
			rest = nil
			for _, k := range which {
				entries, ok, err := r.run(w.keys[k])
				if err != nil {
					return err
				}
				if ok {
					runs = append(runs, run{k, entries})
				} else {
					rest = append(rest, k)
				}
			}
		}
		for _, k := range rest {
			f, _, err := r.lookup(w.of, w.keys[k])
			if err != nil {
				return err
			}
			for i := range out {
				if f.word&(1<<i) != 0 {
					out[i] = append(out[i], k)
				}
			}
		}
		return nil
	})
	return out, runs, err
}

// markIfDamaged reports whether err shows a group's file to be damaged. If so, reads skip
// the group until it is rebuilt.
func (j *Journal) markIfDamaged(g *group, err error) bool {
	var bad *indexError
	if !errors.As(err, &bad) {
		return false
	}
	g.damaged.Store(true)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.group()
	return true
}

// cover reads the segments from..to through the fewest files: whole groups where possible,
// else single segments. It calls take once after each successful read; ofGroup and
// ofSegment may be retried before that.
func (j *Journal) cover(ctx context.Context, s shape, from, to int, ofGroup func(*keyReader) error, ofSegment func(index) error, take func()) error {
	for at := from; at < to; {
		if err := ctx.Err(); err != nil {
			return err
		}
		level := len(s.groups)
		for level > 0 && (at%extent(level) != 0 || at+extent(level) > to || s.groups.at(level, at) == nil) {
			level--
		}
		if level == 0 {
			if err := j.ask(at, ofSegment); err != nil {
				return err
			}
		} else if g := s.groups.at(level, at); g == nil {
			continue // found damaged just now
		} else if err := g.ask(ofGroup); j.markIfDamaged(g, err) {
			continue
		} else if err != nil {
			return err
		}
		take()
		at += extent(level)
	}
	return nil
}
