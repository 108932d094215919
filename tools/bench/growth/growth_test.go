// Package growth tests the server's reads on long histories that real commands made.
package growth

import (
	"log/slog"
	"runtime"
	"testing"

	"github.com/joulecloud/joule/settlement/server"
)

// cost is the work of one read.
type cost struct {
	lines        int
	opened, read int64  // files
	allocs       uint64 // each look at a lease makes some
}

// What a read does follows from its answer, not from how long the history is: counts,
// since times would depend on the machine. It runs alone, for others' allocations would
// count too.
func TestWorkDoesNotGrow(t *testing.T) {
	if testing.Short() {
		t.Skip("writes a long history")
	}
	shortFiles, shortCosts := costsWith(t, 300)
	longFiles, longCosts := costsWith(t, 30_000)
	if longFiles < 50*shortFiles {
		t.Fatalf("got %d and %d files, want far more of the longer history", shortFiles, longFiles)
	}
	for i, r := range reads {
		short, long := shortCosts[i], longCosts[i]
		t.Logf("%s: %+v, %+v", r.Command, short, long)
		if short.lines == 0 || long.lines != short.lines {
			t.Errorf("%s: the answers have %d and %d lines, want the same and some", r.Command, short.lines, long.lines)
		}
		if long.opened > 2*short.opened+60 || long.read > 2*short.read+150 {
			t.Errorf("%s: %d files are opened and read %d times, of a history 100 times as long %d and %d times", r.Command, short.opened, short.read, long.opened, long.read)
		}
		if long.allocs > 3*short.allocs+1000 {
			t.Errorf("%s: %d allocations, with a history 100 times as long %d", r.Command, short.allocs, long.allocs)
		}
	}
}

// costsWith builds a history of so many leases. It returns the number of journal files, and the cost of each of reads.
func costsWith(t *testing.T, leases int) (files int, costs []cost) {
	t.Helper()
	w := newWorld(t, 15_000)
	w.fill(leases)
	s := server.New(server.Default(), w, w.journal, nil, slog.New(slog.DiscardHandler))
	defer s.Close()
	for _, r := range reads {
		w.costOf(t, s, r) // warms the caches
		costs = append(costs, w.costOf(t, s, r))
	}
	return w.journal.Files(), costs
}

func (w *world) costOf(t *testing.T, s *server.Server, r read) cost {
	t.Helper()
	var before, after runtime.MemStats
	opened, read := w.fs.opened.Load(), w.fs.read.Load()
	runtime.ReadMemStats(&before)
	lines, err := r.ask(t.Context(), s, int64(w.now))
	if err != nil {
		t.Fatalf("%s: %v", r.Command, err)
	}
	runtime.ReadMemStats(&after)
	return cost{lines: lines, opened: w.fs.opened.Load() - opened, read: w.fs.read.Load() - read, allocs: after.Mallocs - before.Mallocs}
}
