package audit

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

var update = flag.Bool("update", false, "keep the data of this version, under the next number; what is kept never changes")

// The data that each version wrote is kept: a journal with the commands that it
// knew, the snapshot at its end, and its digest. Every later version must read
// it, audit it and come to the same state. The newest is what this version writes.
func TestDataOfEveryVersion(t *testing.T) {
	if *update {
		writeFixture(t, len(versions(t)))
	}
	n := len(versions(t))
	for i := 1; i <= n; i++ {
		dir := versionDir(i)
		t.Run(filepath.Base(dir), func(t *testing.T) {
			want, err := os.ReadFile(filepath.Join(dir, "digest.txt"))
			if err != nil {
				t.Fatal(err)
			}
			r := mustRun(t, filepath.Join(dir, "journal"))
			if !r.OK() || strings.Contains(r.Note, "unfinished") {
				t.Errorf("got findings %v, verdicts %+v, note %q", r.Findings, r.Verdicts, r.Note)
			}
			if got := hex.EncodeToString(r.Digest[:]); got != strings.TrimSpace(string(want)) {
				t.Errorf("digest %s, want %s", got, want)
			}
			kept, err := os.ReadFile(filepath.Join(dir, "snapshot.bin"))
			if err != nil {
				t.Fatal(err)
			}
			restored, extra, err := wire.ReadSnapshot(bytes.NewReader(kept))
			if err != nil {
				t.Fatal(err)
			}
			if err := restored.Verify(); err != nil {
				t.Error(err)
			}
			// What this version writes of both is the same, whatever that looks like.
			replayed, done := replay(t, filepath.Join(dir, "journal"))
			written := snapshotOf(t, replayed, extra)
			if !bytes.Equal(written, snapshotOf(t, restored, extra)) {
				t.Error("the snapshot and the journal's commands give different states")
			}
			if i == n && (lacking(done) > 0 || !bytes.Equal(written, kept)) {
				t.Errorf("this version writes what no kept data has (command %d, or another snapshot): later ones must read it too.\n"+
					"Add it to fullScript, and keep it with: go test ./settlement/audit -run TestDataOfEveryVersion -update", lacking(done))
			}
		})
	}
}

func versionDir(n int) string { return filepath.Join("testdata", fmt.Sprint("version-", n)) }

func versions(t *testing.T) []string {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join("testdata", "version-*"))
	if err != nil || len(dirs) == 0 {
		t.Fatalf("got %q, %v, want the data of at least one version", dirs, err)
	}
	return dirs
}

// lacking is the first command of this version that was never carried out; 0:
// none.
func lacking(done map[ledger.CommandKind]bool) ledger.CommandKind {
	for kind := ledger.KindCreateCustomer; kind <= ledger.KindLast; kind++ {
		if !done[kind] {
			return kind
		}
	}
	return 0
}

func snapshotOf(t *testing.T, l *ledger.Ledger, extra []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := wire.WriteSnapshot(&b, l, extra); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// replay applies a journal's commands to a fresh ledger, and says which kinds it
// carried out.
func replay(t *testing.T, dir string) (*ledger.Ledger, map[ledger.CommandKind]bool) {
	t.Helper()
	l, done := ledger.New(), map[ledger.CommandKind]bool{}
	for f, err := range journal.Scan(dir) {
		if err != nil {
			t.Fatal(err)
		}
		for i := range f.Block.Envelopes {
			if l.Apply(f.Block.Time, &f.Block.Envelopes[i]).Code == ledger.CodeOK {
				done[f.Block.Envelopes[i].Command.Kind()] = true
				if o, ok := f.Block.Envelopes[i].Command.(*ledger.Order); ok {
					done[o.Command.Kind()] = true
				}
				if a, ok := ledger.Unwrap(f.Block.Envelopes[i].Command).(*ledger.Approve); ok {
					if approved, _ := l.Order(a.Order); approved.State == ledger.OrderDone {
						done[approved.Command.Kind()] = true
					}
				}
			}
		}
		l.TakeEntries()
	}
	return l, done
}

// writeFixture keeps what this version writes, unless the newest kept data is
// the same.
func writeFixture(t *testing.T, newest int) {
	t.Helper()
	w := fullScript()
	snapshot := snapshotOf(t, w.l, []byte("extra"))
	if kept, err := os.ReadFile(filepath.Join(versionDir(newest), "snapshot.bin")); err != nil || bytes.Equal(kept, snapshot) {
		t.Logf("nothing new: %v", err)
		return
	}
	journal := write(t, w.blocks)
	if _, done := replay(t, journal); lacking(done) > 0 {
		t.Fatalf("fullScript has no command %d that is carried out", lacking(done))
	}
	dir := versionDir(newest + 1)
	if err := os.CopyFS(filepath.Join(dir, "journal"), os.DirFS(journal)); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "journal", "LOCK")); err != nil {
		t.Fatal(err)
	}
	digest := w.blocks[len(w.blocks)-1].Digest
	for name, content := range map[string][]byte{
		"snapshot.bin": snapshot,
		"digest.txt":   []byte(hex.EncodeToString(digest[:]) + "\n"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
