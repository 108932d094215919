package schedule

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// writeBackup writes the backup of a ledger with a history of n blocks.
func writeBackup(w io.Writer, n uint64) error {
	return writeHistory(w, strings.Repeat("a", int(n)), backup.Meta{})
}

// writeHistory writes a backup with a block for each letter. Histories part where their letters do.
func writeHistory(w io.Writer, history string, meta backup.Meta) error {
	l, n := ledger.New(), uint64(len(history))
	var blocks [][]byte
	var digest ledger.Digest
	for i := range n {
		env := ledger.Envelope{Key: fmt.Sprint(history[i], "-", i), Command: &ledger.CreateSupplier{Name: fmt.Sprint("s", i)}}
		b := wire.Block{Seq: i + 1, Index: i + 1, Time: 1, Envelopes: []ledger.Envelope{env}, Results: []ledger.Result{l.Apply(1, &env)}, Entries: l.TakeEntries()}
		blocks = append(blocks, wire.AppendBlock(nil, digest, &b))
		digest = b.Digest
	}
	return backup.Write(w, meta, backup.Source{State: l.State(), Extra: append(binary.LittleEndian.AppendUint64(nil, n), digest[:]...), Block: n, Digest: digest,
		Blocks: func(yield func([]byte, error) bool) {
			slices.Values(blocks)(func(b []byte) bool { return yield(b, nil) })
		}})
}

// lossy is a Store that keeps only the beginning of each file while it is broken, and reports no error.
type lossy struct {
	Store
	broken atomic.Bool
}

func (l *lossy) Put(ctx context.Context, name string, r io.Reader) error {
	if l.broken.Load() {
		r = io.LimitReader(r, 300)
	}
	return l.Store.Put(ctx, name, r)
}

// The clock is synctest's, which begins at midnight.
func TestScheduleKeepsVerifiedBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &lossy{Store: Dir{Path: t.TempDir(), Server: "s1"}}
		const foreign = "joule-s1-b-19990101T000000Z.backup"
		if err := store.Put(t.Context(), foreign, strings.NewReader("another server's")); err != nil {
			t.Fatal(err)
		}
		run := func(blocks uint64, d time.Duration, want string) {
			t.Helper()
			s := &Schedule{Server: "s1", Every: time.Hour, Keep: 2, Store: store, Log: slog.New(slog.DiscardHandler),
				Write: func(_ context.Context, w io.Writer) error { return writeBackup(w, blocks) }}
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			s.Run(ctx)
			names, err := store.List(ctx)
			short := strings.NewReplacer("joule-s1-20000101T", "", foreign, "foreign", "00Z.backup", "").Replace(strings.Join(names, " "))
			if got := fmt.Sprintf("%s, last %s, failing %v", short, s.Status().Last.UTC().Format("1504"), s.Status().Err != nil); err != nil || got != want {
				t.Errorf("got %s (%v, %v), want %s", got, err, s.Status().Err, want)
			}
		}
		run(3, 130*time.Minute, "0100 0200 foreign, last 0200, failing false")
		run(3, 20*time.Minute, "0100 0200 foreign, last 0200, failing false") // a restart makes no extra one
		store.broken.Store(true)
		run(3, 31*time.Minute, "0100 0200 foreign, last 0200, failing true")
		time.AfterFunc(time.Minute, func() { store.broken.Store(false) })
		run(3, 9*time.Minute, "0200 0306 foreign, last 0306, failing false")
		run(0, 3*time.Hour, "0200 0306 0506 0606 foreign, last 0606, failing false") // an empty server spares the longer history
	})
}

func TestAHungBackupShows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		s := &Schedule{Server: "s1", Every: time.Hour, Keep: 2, Store: Dir{Path: t.TempDir()}, Log: slog.New(slog.DiscardHandler),
			Write: func(_ context.Context, w io.Writer) error { <-hang; return writeBackup(w, 1) }}
		go s.Run(t.Context())
		time.Sleep(stuckAfter + time.Second)
		if err := s.Status().Err; !strings.Contains(fmt.Sprint(err), "no progress") {
			t.Errorf("while it hangs: got %v", err)
		}
		close(hang)
		time.Sleep(30 * time.Minute)
		if status := s.Status(); status.Err != nil || status.Last.IsZero() {
			t.Errorf("afterwards: got %+v", status)
		}
	})
}
