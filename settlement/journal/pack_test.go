package journal_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/sim"
)

// shelf is an archive in memory, which tests damage.
type shelf struct {
	files  map[string][]byte
	mangle func([]byte) []byte // what is read; nil: what was put
}

func newShelf() *shelf { return &shelf{files: map[string][]byte{}} }

func (s *shelf) Put(_ context.Context, name string, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err == nil {
		s.files[name] = b
	}
	return err
}

func (s *shelf) OpenRange(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	b := s.files[name]
	if s.mangle != nil {
		b = s.mangle(slices.Clone(b))
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(b), offset, length)), nil
}

func onDisk(d *faultfs.Disk, a journal.Archive) journal.Options {
	d.StrictNames = true
	return journal.Options{FS: sim.JournalFS(d), SegmentBytes: crashRotate, Archive: a}
}

// filled opens a journal and appends the blocks that it lacks.
func filled(t testing.TB, dir string, o journal.Options, encoded [][]byte) *journal.Journal {
	t.Helper()
	j, err := journal.OpenWith(dir, o)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = j.Close() })
	for last, _ := j.Last(); int(last) < len(encoded); last++ {
		testkit.NoError(t, j.AppendCopy(encoded[last]))
	}
	testkit.NoError(t, j.Sync())
	j.Settle()
	return j
}

func packAll(ctx context.Context, j *journal.Journal) error {
	if err := j.Compress(ctx); err != nil {
		return err
	}
	_, err := j.MoveToArchive(ctx, math.MaxInt64)
	return err
}

// scanAll returns a scan's error. A wrong block fails the test, and so does a missing one without an error.
func scanAll(t *testing.T, dir string, o journal.Options, encoded [][]byte) error {
	t.Helper()
	for f, err := range journal.ScanWith(t.Context(), dir, o) {
		if err != nil {
			return err
		}
		if !bytes.Equal(f.Encoded, encoded[0]) {
			t.Fatalf("block %d has changed", f.Block.Seq)
		}
		encoded = encoded[1:]
	}
	if len(encoded) > 0 {
		t.Fatalf("%d blocks are missing without an error", len(encoded))
	}
	return nil
}

func TestPackedHistoryReadsTheSame(t *testing.T) {
	t.Parallel()
	blocks, encoded := journal.NewChain(6000)
	dir, archive := t.TempDir(), t.TempDir()
	o := journal.Options{SegmentBytes: 200_000, Archive: schedule.Dir{Path: archive}}
	j := filled(t, dir, o, encoded)
	ctx, fetched := journal.CountFetches(t.Context())
	answers := func() []any {
		entries, err1 := j.EntriesOfLease(ctx, 1, journal.Range{})
		bills, err2 := j.Condense(ctx, []ledger.LeaseID{1, 2}, blocks[500].Time)
		balance, err3 := j.BalanceAfter(ctx, 1, 700)
		digest, _, err4 := j.DigestOf(600)
		testkit.NoError(t, err1, err2, err3, err4)
		return []any{entries, bills, balance, digest}
	}
	want := answers()
	same := func(when string) {
		t.Helper()
		if !reflect.DeepEqual(answers(), want) {
			t.Fatalf("other answers %s", when)
		}
		testkit.NoError(t, scanAll(t, dir, o, encoded))
	}
	first := filepath.Join(dir, "journal-00000000000000000001.jl")
	plain, err := os.ReadFile(first)
	testkit.NoError(t, err, j.Compress(ctx))
	tooYoung, err := j.MoveToArchive(ctx, blocks[1].Time)
	testkit.NoError(t, err)
	if same("when compressed"); tooYoung > 0 || fetched.Load() > 0 {
		t.Fatal("a file has moved before its time")
	}
	var moving sync.WaitGroup
	moving.Go(func() { err = packAll(ctx, j) })
	same("during the move")
	moving.Wait()
	testkit.NoError(t, err, j.ProbeArchive(ctx), j.Close())

	// A server starts and verifies without its archive.
	j = filled(t, dir, journal.Options{}, nil)
	if _, err := j.EntriesOfLease(ctx, 1, journal.Range{}); !errors.Is(err, journal.ErrArchive) {
		t.Errorf("a read without the archive: got %v", err)
	}
	testkit.NoError(t, j.Append(encoded[5], blocks[5]))
	if err := j.Compare(5990, blocks[5].Digest); !journal.IsMismatch(err) {
		t.Errorf("a replay of another history: got %v", err)
	}
	testkit.NoError(t, j.Verify(func(uint64, int) error { return nil }), j.Close(), os.Remove(first[:len(first)-1]+"x"))
	j = filled(t, dir, o, nil)
	if same("with an index made from the archive"); fetched.Load() == 0 {
		t.Error("no fetch was counted")
	}

	objects, _ := filepath.Glob(filepath.Join(archive, "*"))
	if len(objects) != j.Files()-2 {
		t.Fatalf("got %d objects of %d files", len(objects), j.Files())
	}
	object, err1 := os.ReadFile(objects[0])
	d, err2 := zstd.NewReader(nil)
	testkit.NoError(t, err1, err2)
	if got, err := d.DecodeAll(object, nil); err != nil || !bytes.Equal(got, plain) {
		t.Errorf("zstd doesn't restore the plain file: %v", err)
	}
	testkit.NoError(t, os.Rename(objects[0], first))
	same("with an object in place of its stub")
}

func TestEveryVersionsBlocksCanBeArchived(t *testing.T) {
	if testing.Short() {
		t.Skip("packs the journal of every version")
	}
	t.Parallel()
	dirs, _ := filepath.Glob("../audit/testdata/version-*/journal")
	if len(dirs) == 0 {
		t.Fatal("no journals")
	}
	for _, dir := range dirs {
		var encoded [][]byte
		for f, err := range journal.Scan(dir) {
			testkit.NoError(t, err)
			encoded = append(encoded, slices.Clone(f.Encoded))
		}
		o := onDisk(faultfs.New(), newShelf())
		testkit.NoError(t, packAll(t.Context(), filled(t, "/journal", o, encoded)), scanAll(t, "/journal", o, encoded))
	}
}

// eachFault breaks each disk operation of a step in turn, and checks what a restart finds.
func eachFault(t *testing.T, prepare func(*faultfs.Disk) (step func() error), check func(*faultfs.Disk)) {
	for _, fault := range []error{faultfs.ErrPower, faultfs.ErrIO} {
		for n := 1; ; n++ {
			disk := faultfs.New()
			step := prepare(disk)
			at := disk.Ops() + n
			disk.SetFault(func(op faultfs.Op) error { return map[int]error{at: fault}[op.N] })
			if step() == nil {
				if n < 20 || disk.Ops() >= at {
					t.Fatalf("no error after %v at operation %d", fault, n)
				}
				break
			}
			r := rand.New(rand.NewPCG(uint64(n), 6))
			for _, kept := range []faultfs.Kept{faultfs.KeptAll, faultfs.KeptNothing, faultfs.KeptSome} {
				check(disk.Restart(r, kept))
			}
		}
	}
}

func TestPackingOnABrokenDisk(t *testing.T) {
	t.Parallel()
	_, encoded := journal.NewChain(crashBlocks)
	var archive *shelf
	eachFault(t, func(disk *faultfs.Disk) func() error {
		archive = newShelf()
		j := filled(t, "/journal", onDisk(disk, archive), encoded)
		return func() error { return packAll(t.Context(), j) }
	}, func(disk *faultfs.Disk) {
		o := onDisk(disk, &shelf{files: maps.Clone(archive.files)})
		testkit.NoError(t, scanAll(t, "/journal", o, encoded), packAll(t.Context(), filled(t, "/journal", o, nil)), scanAll(t, "/journal", o, encoded))
	})
}

func TestAdoptionOnABrokenDisk(t *testing.T) {
	t.Parallel()
	_, encoded := journal.NewChain(crashBlocks)
	archive := newShelf()
	from := filled(t, "/journal", onDisk(faultfs.New(), archive), encoded)
	testkit.NoError(t, packAll(t.Context(), from))
	adopt := func(disk *faultfs.Disk, a *shelf) error {
		_, err := journal.Adopt(t.Context(), "/journal", onDisk(disk, a), from.ArchivedAt)
		return err
	}
	if err := adopt(faultfs.New(), newShelf()); !errors.Is(err, journal.ErrArchive) {
		t.Errorf("with another archive: got %v", err)
	}
	repeat := func(uint64) (*journal.Archived, error) { return from.ArchivedAt(1) }
	if n, err := journal.Adopt(t.Context(), "/journal", onDisk(faultfs.New(), archive), repeat); n != 1 || err == nil {
		t.Errorf("a file that doesn't continue the last: took %d, %v", n, err)
	}
	eachFault(t, func(disk *faultfs.Disk) func() error {
		return func() error { return adopt(disk, archive) }
	}, func(disk *faultfs.Disk) {
		testkit.NoError(t, adopt(disk, archive))
		o := onDisk(disk, archive)
		testkit.NoError(t, filled(t, "/journal", o, encoded).Close(), scanAll(t, "/journal", o, encoded))
		filled(t, "/journal", onDisk(disk, nil), nil)
	})
}

func TestBadArchiveIsNeverBelieved(t *testing.T) {
	t.Parallel()
	_, encoded := journal.NewChain(crashBlocks)
	for name, mangle := range map[string]func([]byte) []byte{
		"empty":   func([]byte) []byte { return nil },
		"short":   func(b []byte) []byte { return b[:50] },
		"flipped": func(b []byte) []byte { b[50] ^= 1; return b },
	} {
		archive, disk := newShelf(), faultfs.New()
		j := filled(t, "/journal", onDisk(disk, archive), encoded)
		if archive.mangle = mangle; packAll(t.Context(), j) == nil {
			t.Fatalf("%s: the move succeeded", name)
		}
		archive.mangle = nil
		testkit.NoError(t, scanAll(t, "/journal", onDisk(disk, nil), encoded), packAll(t.Context(), j))
		if archive.mangle = mangle; scanAll(t, "/journal", onDisk(disk, archive), encoded) == nil || j.ProbeArchive(t.Context()) == nil {
			t.Errorf("%s: not noticed after the move", name)
		}
	}
}

func TestNothingMovesToAnArchiveThatLacksEarlierFiles(t *testing.T) {
	t.Parallel()
	_, encoded := journal.NewChain(2 * crashBlocks)
	archive, disk := newShelf(), faultfs.New()
	j := filled(t, "/journal", onDisk(disk, archive), encoded[:crashBlocks])
	testkit.NoError(t, packAll(t.Context(), j), j.Close())
	bare := newShelf()
	j = filled(t, "/journal", onDisk(disk, bare), encoded)
	if err := packAll(t.Context(), j); !errors.Is(err, journal.ErrArchive) || len(bare.files) > 0 {
		t.Errorf("got %v and %d files", err, len(bare.files))
	}
	bare.files = archive.files
	testkit.NoError(t, packAll(t.Context(), j))
}

func TestDamagedPackedFiles(t *testing.T) {
	t.Parallel()
	const path = "/journal/journal-00000000000000000001.jl"
	_, encoded := journal.NewChain(crashBlocks)
	for _, archive := range []journal.Archive{nil, newShelf()} {
		disk := faultfs.New()
		o := onDisk(disk, archive)
		testkit.NoError(t, packAll(t.Context(), filled(t, "/journal", o, encoded)))
		whole := disk.Content(path)
		for at := range whole {
			flipped := slices.Clone(whole)
			flipped[at] ^= 1 << (at % 8)
			inName := archive != nil && at >= 16 && at <= bytes.Index(whole, []byte(".zst\n"))+4 // which only people read
			for i, damaged := range [][]byte{whole[:at], flipped} {
				disk.SetContent(path, damaged)
				err := scanAll(t, "/journal", o, encoded)
				if corrupt := new(journal.CorruptError); !errors.As(err, &corrupt) && (i == 0 || !inName) {
					t.Fatalf("damage %d at byte %d: got %v", i, at, err)
				}
			}
		}
	}
}
