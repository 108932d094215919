// Package growth measures what reads cost while a history grows and their answers
// don't: the server's handlers over a ledger and a journal that real commands made.
package growth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/joulecloud/joule/settlement/server"
)

// Config says how long the histories are.
type Config struct {
	Dir     string // an empty directory for the journal
	Leases  int    // of the shortest history; the others have 10 and 100 times as many
	Segment int64  // bytes of a journal file
	Each    time.Duration
}

// Default has journals of about 25 to 2,500 files.
func Default() Config { return Config{Leases: 5000, Segment: 200_000, Each: 500 * time.Millisecond} }

// Cost is what one read took on a history.
type Cost struct {
	lines  int
	Ms     float64 `json:"ms"` // the median
	Opened int64   `json:"files_opened"`
	Read   int64   `json:"reads_of_files"`
	Allocs uint64  `json:"allocations"` // each look at a lease makes some
}

// Growth is one read on all histories.
type Growth struct {
	Command  string  `json:"command"`
	Lines    int     `json:"lines"` // of the answer
	Costs    [3]Cost `json:"costs"`
	Ratio10  float64 `json:"ratio_10"` // of the times, to the shortest history's
	Ratio100 float64 `json:"ratio_100"`
}

// Result is what a run measured.
type Result struct {
	Leases [3]int   `json:"leases"`
	Files  [3]int   `json:"files"`
	Reads  []Growth `json:"reads"`
}

// Run builds the histories and measures every read on each in turn, so that other load on the machine
// affects all alike.
func Run(ctx context.Context, cfg Config) (_ *Result, err error) {
	var worlds [3]*world
	var servers [3]*server.Server
	out := &Result{}
	for i, times := range []int{1, 10, 100} {
		w, err := newWorld(filepath.Join(cfg.Dir, fmt.Sprint(times)), cfg.Segment)
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, w.journal.Close()) }()
		if err := w.fill(ctx, cfg.Leases*times); err != nil {
			return nil, err
		}
		worlds[i], servers[i] = w, server.New(server.Default(), w, w.journal, nil, slog.New(slog.DiscardHandler))
		defer servers[i].Close()
		out.Leases[i], out.Files[i] = int(w.ledger.LeaseCount()), w.journal.Files()
	}
	for _, r := range reads {
		g := Growth{Command: r.Command}
		for i, w := range worlds {
			var lines int
			if lines, g.Costs[i], err = w.count(ctx, servers[i], r); err != nil {
				return nil, fmt.Errorf("%s: %w", r.Command, err)
			}
			g.Lines = lines
			if lines != g.Costs[0].lines {
				return nil, fmt.Errorf("%s: %d lines with %d leases, %d with %d", r.Command, g.Costs[0].lines, out.Leases[0], lines, out.Leases[i])
			}
		}
		var took [3][]float64
		for begun := time.Now(); len(took[0]) < 3 || time.Since(begun) < cfg.Each; {
			for i, w := range worlds {
				t0 := time.Now()
				if _, err := r.ask(ctx, servers[i], int64(w.now)); err != nil {
					return nil, fmt.Errorf("%s: %w", r.Command, err)
				}
				took[i] = append(took[i], float64(time.Since(t0))/1e6)
			}
		}
		for i := range took {
			slices.Sort(took[i])
			g.Costs[i].Ms = took[i][len(took[i])/2]
		}
		g.Ratio10, g.Ratio100 = g.Costs[1].Ms/g.Costs[0].Ms, g.Costs[2].Ms/g.Costs[0].Ms
		out.Reads = append(out.Reads, g)
	}
	return out, nil
}

// count performs a read twice and returns the cost of the second, when the caches are warm.
func (w *world) count(ctx context.Context, s *server.Server, r read) (lines int, cost Cost, err error) {
	var before, after runtime.MemStats
	for range 2 {
		opened, read := w.fs.opened.Load(), w.fs.read.Load()
		runtime.ReadMemStats(&before)
		if lines, err = r.ask(ctx, s, int64(w.now)); err != nil {
			return 0, cost, err
		}
		runtime.ReadMemStats(&after)
		cost = Cost{lines: lines, Opened: w.fs.opened.Load() - opened, Read: w.fs.read.Load() - read, Allocs: after.Mallocs - before.Mallocs}
	}
	return lines, cost, nil
}

// Table writes the result for people.
func (r *Result) Table(out io.Writer) error {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintf(t, "LEASES\tFILES\t\n")
	for i := range r.Leases {
		_, _ = fmt.Fprintf(t, "%d\t%d\t\n", r.Leases[i], r.Files[i])
	}
	_, _ = fmt.Fprintf(t, "\nREAD\tLINES\tMS\t10 ×\t100 ×\tFILES OPENED\n")
	for _, g := range r.Reads {
		_, _ = fmt.Fprintf(t, "%s\t%d\t%.2f\t%.1f\t%.1f\t%d, %d, %d\n", g.Command, g.Lines, g.Costs[0].Ms, g.Ratio10, g.Ratio100,
			g.Costs[0].Opened, g.Costs[1].Opened, g.Costs[2].Opened)
	}
	return t.Flush()
}
