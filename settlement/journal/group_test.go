package journal

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/longtest"
)

// quickFS is the machine's file system without waiting for the disk. It counts what
// is done with the files.
type quickFS struct {
	FS
	opened, read atomic.Int64
}

type quickFile struct{ File }

type countedReader struct {
	Reader
	fs *quickFS
}

func (quickFile) Sync() error { return nil }

func (r countedReader) ReadAt(b []byte, off int64) (int, error) {
	r.fs.read.Add(1)
	return r.Reader.ReadAt(b, off)
}

func (f *quickFS) SyncDir(string) error { return nil }

func (f *quickFS) Create(path string) (File, error) { return quick(f.FS.Create(path)) }
func (f *quickFS) Append(path string) (File, error) { return quick(f.FS.Append(path)) }
func (f *quickFS) Update(path string) (File, error) { return quick(f.FS.Update(path)) }

func quick(f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return quickFile{f}, nil
}

func (f *quickFS) Open(path string) (Reader, error) {
	r, err := f.FS.Open(path)
	if err != nil {
		return nil, err
	}
	f.opened.Add(1)
	return countedReader{r, f}, nil
}

// grouped is a journal of so many segments that there are groups of groups.
func grouped(t *testing.T, c *chain) (*Journal, *quickFS, string) {
	t.Helper()
	fs, dir := &quickFS{FS: OS}, t.TempDir()
	j, err := open(fs, dir, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() })
	j.patience = 0
	mustAppend(t, j, c, 0, len(c.blocks))
	j.sealing.Wait()
	if len(j.groups) < 2 || j.groups.at(1, 0) == nil || j.groups.at(2, 0) == nil {
		t.Fatalf("got %d levels of groups, want 2", len(j.groups))
	}
	return j, fs, dir
}

func groupFiles(t *testing.T, dir string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.jx?"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("got %d files of groups, %v", len(paths), err)
	}
	return paths
}

// withRun is a history in which lease 2 runs from beginning to end.
func withRun(c *chain) *chain {
	out := new(chain)
	for i, b := range c.blocks {
		entries := slices.Clone(b.Entries)
		if i%5 > 0 {
			entries = append(entries, ledger.Entry{Kind: ledger.EntryUsage, Usage: &ledger.Usage{Lease: 2, Seq: uint64(i)}},
				ledger.Entry{Kind: ledger.EntryTransfer, Transfer: ledger.Transfer{Debit: 3, Credit: 4, Amount: 7, Currency: ledger.USD, Reason: ledger.ReasonPay, Lease: 2, Rate: ledger.RateID(1 + i/9)}})
		}
		out.add(entries...)
	}
	return out
}

// With groups, without them, and with damaged ones, every answer is that of a full
// scan; and they are made again.
func TestGroups(t *testing.T) {
	testkit.Slow(t)
	// It repeats one comparison in eight states, so each gets fewer random queries. The flag is
	// global, which is why this test isn't parallel.
	checks := flag.Lookup("rapid.checks").Value
	all := checks.String()
	if err := checks.Set(longtest.Size("25", all)); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = checks.Set(all) }()
	c := withRun(history(7, 560))
	j, fs, dir := grouped(t, c)
	compare := func(t *testing.T) {
		rapid.Check(t, func(rt *rapid.T) { compareHistory(rt, j, c) })
	}
	for level := 1; level <= 2; level++ {
		if n := j.groups.at(level, 0).sections[sectionRuns].n; n == 0 {
			t.Errorf("a group of level %d has the sums of no lease", level)
		}
	}
	t.Run("as made", compare)
	reopen := func(t *testing.T, change func(path string) error) {
		t.Helper()
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		for _, p := range groupFiles(t, dir) {
			if err := change(p); err != nil {
				t.Fatal(err)
			}
		}
		var err error
		if j, err = open(fs, dir, 1); err != nil {
			t.Fatal(err)
		}
	}
	made := func(t *testing.T) {
		t.Helper()
		j.sealing.Wait()
		for level := 1; level <= 2; level++ {
			for at := 0; at+extent(level) < len(j.segs); at += extent(level) {
				if j.groups.at(level, at) == nil {
					t.Errorf("segment %d has no group of level %d", at, level)
				}
			}
		}
	}
	for _, tt := range []struct {
		name   string
		change func(path string) error
	}{
		{"after a restart", func(string) error { return nil }},
		{"of a release without groups", os.Remove},
		{"of other segments", func(p string) error {
			if strings.HasSuffix(p, "1") {
				return os.Rename(p, p[:len(p)-1]+"2")
			}
			return nil
		}},
		{"cut short", func(p string) error { return os.Truncate(p, pageSize) }},
		{"empty", func(p string) error { return os.Truncate(p, 0) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			reopen(t, tt.change)
			compare(t)
			made(t)
		})
	}
	t.Run("damaged under the open journal", func(t *testing.T) {
		for _, p := range groupFiles(t, dir) {
			b, err := os.ReadFile(p)
			if err != nil {
				t.Fatal(err)
			}
			for i := 0; i < len(b); i += pageSize {
				b[i] ^= 1
			}
			if err := os.WriteFile(p, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		compare(t)
		j.sealing.Wait()
		compare(t)
	})
	t.Run("a member's index is damaged", func(t *testing.T) {
		reopen(t, os.Remove)
		j.sealing.Wait()
		if err := os.Truncate(indexPath(j.segs[3].path), 0); err != nil {
			t.Fatal(err)
		}
		j.mu.Lock()
		j.groups = nil
		j.group()
		j.mu.Unlock()
		made(t)
	})
}

// A read whose caller is gone ends, and opens no more files.
func TestReadsEndWithTheirContext(t *testing.T) {
	t.Parallel()
	j, fs, _ := grouped(t, history(7, 300))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	before := fs.opened.Load()
	for name, read := range map[string]func() error{
		"lease":     func() error { _, err := j.EntriesOfLease(ctx, 1, Range{}); return err },
		"accounts":  func() error { _, err := j.EntriesOfAccounts(ctx, []ledger.AccountID{1}, Range{}); return err },
		"balance":   func() error { _, err := j.BalanceAfter(ctx, 1, 400); return err },
		"leases":    func() error { _, err := j.LeasesOfCustomer(ctx, 1, 0, 0); return err },
		"active":    func() error { _, err := j.LeasesActive(ctx, 0, 0, 0, 100, 10); return err },
		"condensed": func() error { _, err := j.Condense(ctx, []ledger.LeaseID{1, 2}, 0); return err },
	} {
		if err := read(); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want that it was canceled", name, err)
		}
	}
	if n := fs.opened.Load() - before; n > 2 {
		t.Errorf("%d files were opened for nobody", n)
	}
}

// What a read does follows from its answer, not from how long the history is.
func TestReadsDoNotGrowWithTheHistory(t *testing.T) {
	t.Parallel()
	c := history(7, 40)
	leases := []ledger.LeaseID{1, 2, 3}
	work := map[string][2]int64{}
	for i, n := range []int{60, 1300} {
		// The same beginning, and then others' work alone.
		long := &chain{}
		for _, b := range c.blocks {
			long.add(b.Entries...)
		}
		for len(long.blocks) < n {
			k := len(long.blocks)
			long.add(ledger.Entry{Kind: ledger.EntryUsage, Usage: &ledger.Usage{Lease: ledger.LeaseID(1000 + k/8), Seq: uint64(k)}},
				ledger.Entry{Kind: ledger.EntryTransfer, Transfer: ledger.Transfer{Debit: ledger.AccountID(100 + k/8), Credit: ledger.AccountID(101 + k/8), Amount: 1, Currency: ledger.USD}})
		}
		fs := &quickFS{FS: OS}
		j, err := open(fs, t.TempDir(), 1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = j.Close() })
		mustAppend(t, j, long, 0, n)
		j.sealing.Wait()
		for name, read := range map[string]func() error{
			"lease":     func() error { _, err := j.EntriesOfLease(t.Context(), 1, Range{}); return err },
			"accounts":  func() error { _, err := j.EntriesOfAccounts(t.Context(), []ledger.AccountID{1}, Range{}); return err },
			"balance":   func() error { _, err := j.BalanceAt(t.Context(), 1, long.blocks[n-1].Time); return err },
			"leases":    func() error { _, err := j.LeasesOfCustomer(t.Context(), 1, 0, 0); return err },
			"active":    func() error { _, err := j.LeasesActive(t.Context(), 1000, 1010, 0, 100, 10); return err },
			"condensed": func() error { _, err := j.Condense(t.Context(), leases, 0); return err },
		} {
			opened, read0 := fs.opened.Load(), fs.read.Load()
			if err := read(); err != nil {
				t.Fatal(err)
			}
			w := work[name]
			w[i] = fs.opened.Load() - opened + fs.read.Load() - read0
			work[name] = w
		}
	}
	for name, w := range work {
		t.Logf("%s: %d files and pages of a short history, %d of one 20 times as long", name, w[0], w[1])
		if w[1] > w[0]+20 {
			t.Errorf("%s: %d files and pages are read of a short history, %d of one 20 times as long", name, w[0], w[1])
		}
	}
}
