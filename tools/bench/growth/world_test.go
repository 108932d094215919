package growth

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

// world is a lone server's ledger and journal, without a log: what the server's
// handlers read.
type world struct {
	server.Node // what no read asks for
	t           *testing.T
	journal     *journal.Journal
	fs          *countedFS

	mu     sync.RWMutex
	ledger *ledger.Ledger
	now    ledger.Time
	seq    uint64
	digest ledger.Digest
	keys   int
	buf    []byte
}

func newWorld(t *testing.T, segment int64) *world {
	w := &world{t: t, fs: &countedFS{FS: journal.OS}, ledger: ledger.New(), now: 1_763_800_000_000}
	w.journal = testkit.Must(journal.OpenSized(w.fs, t.TempDir(), segment))
	t.Cleanup(func() { _ = w.journal.Close() })
	return w
}

// stepMs is the time between two blocks.
const stepMs = 60_000

// apply applies commands as one block and returns the results' ids.
func (w *world) apply(commands ...ledger.Command) []uint64 {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now += stepMs
	w.seq++
	b := wire.Block{Seq: w.seq, Index: w.seq}
	ids := make([]uint64, len(commands))
	for i, c := range commands {
		env := ledger.Envelope{Command: c}
		if _, keyless := c.(*ledger.UsageBatch); !keyless {
			w.keys++
			env.Key = fmt.Sprint("k", w.keys)
		}
		res := w.ledger.Apply(w.now, &env)
		if res.Code != ledger.CodeOK {
			w.t.Fatalf("%T: %v", c, res.Err())
		}
		for _, r := range res.Records {
			if r.Status != ledger.RecordAccepted {
				w.t.Fatalf("a record was not accepted: %+v", r)
			}
		}
		res.Records = append([]ledger.RecordResult(nil), res.Records...)
		ids[i], b.Envelopes, b.Results = res.ID, append(b.Envelopes, env), append(b.Results, res)
	}
	b.Time, b.Entries = w.ledger.Now(), w.ledger.TakeEntries()
	w.buf = wire.AppendBlock(w.buf[:0], w.digest, &b)
	w.digest = b.Digest
	testkit.NoError(w.t, w.journal.Append(w.buf, &b))
	return ids
}

// Read implements server.Node.
func (w *world) Read(ctx context.Context, fn func(*ledger.Ledger) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	return fn(w.ledger)
}

// Sums implements server.Node.
func (w *world) Sums() (usd, joule int64) { return w.ledger.Sums() }

// countedFS counts file reads. It skips fsync, since writing the history isn't measured.
type countedFS struct {
	journal.FS
	opened, read atomic.Int64
}

func (f *countedFS) SyncDir(string) error { return nil }

func (f *countedFS) Create(path string) (journal.File, error) { return unsynced(f.FS.Create(path)) }
func (f *countedFS) Append(path string) (journal.File, error) { return unsynced(f.FS.Append(path)) }
func (f *countedFS) Update(path string) (journal.File, error) { return unsynced(f.FS.Update(path)) }

func unsynced(f journal.File, err error) (journal.File, error) {
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f}, nil
}

type unsyncedFile struct{ journal.File }

func (unsyncedFile) Sync() error { return nil }

func (f *countedFS) Open(path string) (journal.Reader, error) {
	r, err := f.FS.Open(path)
	if err != nil {
		return nil, err
	}
	f.opened.Add(1)
	return countedReader{r, f}, nil
}

type countedReader struct {
	journal.Reader
	fs *countedFS
}

func (r countedReader) ReadAt(b []byte, off int64) (int, error) {
	r.fs.read.Add(1)
	return r.Reader.ReadAt(b, off)
}

// ReadHere implements server.Node.
func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	w.mu.RLock()
	defer w.mu.RUnlock()
	fn(w.ledger)
	return nil
}
