package volume

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/internal/testkit"
)

// The fixture is the stream of an upload by release 0.6.
func TestASnapshotOfRelease06OpensWhole(t *testing.T) {
	m, packs := readStream(t, bytes.NewBuffer(testkit.Must(os.ReadFile("testdata/upload-0.6"))))
	dir := t.TempDir()
	testkit.Must(restoreIn(&Copy{Dir: dir}, m, packs))
	if got := string(testkit.Must(os.ReadFile(dir + "/link"))); got != strings.Repeat("a row\n", 100) {
		t.Errorf("got %q", got)
	}
	again, _ := snapshot(t, &Copy{Dir: dir, IsPlain: true})
	if len(again.Entries) != 5 || !bytes.Equal(again.Encode(false), m.Encode(false)) || firstEntryIn06(t, again).Name != "data" {
		t.Errorf("got %v, want %v in the plain format", again, m)
	}
}

// The fixture is the stream of a compressed upload by release 0.7.
func TestASnapshotOfRelease07OpensWhole(t *testing.T) {
	m, packs := readStream(t, bytes.NewBuffer(testkit.Must(os.ReadFile("testdata/upload-0.7"))))
	dir := t.TempDir()
	testkit.Must(restoreIn(&Copy{Dir: dir}, m, packs))
	if got := string(testkit.Must(os.ReadFile(dir + "/link"))); got != strings.Repeat("a row\n", 100) {
		t.Errorf("got %q", got)
	}
	if len(m.Entries) != 5 {
		t.Errorf("got %v, want 5 entries", m)
	}
}

// firstEntryIn06 reads a manifest as release 0.6 does.
func firstEntryIn06(t *testing.T, m *Manifest) Entry {
	summary, rest, err := readSummary(bytes.NewReader(m.Encode(false)))
	if err != nil || !summary.equal(m.Summary()) {
		t.Fatalf("got the summary %v, %v", summary, err)
	}
	return testkit.Must(readEntry(rest, &budget{}, true))
}

func TestRelease06IsToldToUpgrade(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/rows", strings.Repeat("a row\n", 100))
	m, _ := snapshot(t, &Copy{Dir: dir})
	e := firstEntryIn06(t, m)
	if e.check(map[string]fs.FileMode{".": fs.ModeDir}) == nil || !strings.Contains(e.Name, "Upgrade") {
		t.Errorf("got %v, want an entry that is refused", e)
	}
}

func TestHostilePiecesAreRefused(t *testing.T) {
	const size = 1 << 20
	zeros := func(times int, more string) []byte {
		var stored bytes.Buffer
		w := testkit.Must(zstd.NewWriter(&stored, zstd.WithWindowSize(size)))
		block := make([]byte, size)
		for range times {
			testkit.Must(w.Write(block))
		}
		testkit.Must(w.Write([]byte(more)))
		testkit.NoError(t, w.Close())
		return stored.Bytes()
	}
	for name, stored := range map[string][]byte{"no zstd": []byte("text"), "short": zeros(0, "\x00"), "long": zeros(1, "x"), "bomb": zeros(64, "")} {
		pack := Object{Size: uint32(len(stored))}
		piece := Piece{blake3.Sum256(make([]byte, size)), Range{pack, 0, pack.Size}, size}
		m := &Manifest{Entries: []Entry{{Name: "a", Mode: 0o644, Pieces: []Piece{piece}}}}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := restoreIn(&Copy{Dir: t.TempDir()}, m, map[Object][]byte{pack: stored})
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrDamaged) || used > 16<<20 {
			t.Errorf("%s: got %v, with %d bytes of memory", name, err, used)
		}
	}
}

// A host that has the file would otherwise repeat the wrong size in its own snapshots.
func TestAWarmCopyRefusesAWrongSize(t *testing.T) {
	c := &Copy{Dir: t.TempDir(), IsOwn: true}
	testkit.WriteFile(t, c.Dir+"/rows", strings.Repeat("a row\n", 100))
	m, packs := snapshot(t, c)
	m.Entries[0].Pieces[0].Size--
	if _, err := restoreIn(c, m, packs); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

// A host reuses the parts that it has restored, so it must have checked them all.
func TestForgedPartsAreRefused(t *testing.T) {
	entries := []Entry{{Name: "a", Mode: 0o644}}
	list := entries[0].appendTo(nil, false)
	size := uint32(len(list))
	sound := Piece{blake3.Sum256(list), Range{Object{Size: size}, 0, size}, size}
	forged := Piece{Hash{1}, sound.Range, size}
	for name, stored := range map[string][]byte{
		"sound":              (&Manifest{entries, []Piece{sound}}).Encode(false),
		"wrong hash":         (&Manifest{entries, []Piece{forged}}).Encode(false),
		"after the entries":  (&Manifest{entries, []Piece{sound, forged}}).Encode(false),
		"beside the entries": (&Manifest{entries, []Piece{forged}}).Encode(true),
	} {
		_, err := ReadRestoreRequest(bytes.NewReader(slices.Concat(RestoreRequest(stored), list, list)))
		if errors.Is(err, ErrDamaged) == (name == "sound") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAJobCantMakeItsHostFetchPartsWithoutEnd(t *testing.T) {
	part := func(size uint32) []Piece { return []Piece{{Range: Range{Object{Size: size}, 0, size}, Size: size}} }
	for name, parts := range map[string][]Piece{
		"huge":     part(100 << 20),
		"too many": slices.Repeat(part(1), partsMax+1),
		"too much": slices.Repeat(part(1<<20), listBytesMax>>20+1),
	} {
		if _, err := RangesOfParts((&Manifest{Parts: parts}).Encode(false)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
