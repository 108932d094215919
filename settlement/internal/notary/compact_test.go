package notary

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// flakyArchive fails reads on request.
type flakyArchive struct {
	schedule.Dir
	down atomic.Bool
}

func (a *flakyArchive) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if a.down.Load() {
		return nil, errors.New("the archive is down")
	}
	return a.Dir.OpenRange(ctx, name, offset, length)
}

func (s *server) submit(key string, cmd ledger.Command) ledger.Result {
	res := testkit.Must(s.cfg.Node.Submit(s.t.Context(), ledger.Envelope{Key: key, Command: cmd}))
	testkit.Must(0, res.Err())
	return res
}

// runLeases runs one short task a second, each with a signed record.
func (s *server) runLeases(count int) {
	public, key, err := ed25519.GenerateKey(nil)
	testkit.Must(0, err)
	s.submit("", &ledger.SecondRevision{})
	s.write(&ledger.CreateSupplier{Name: "west-dc"})
	s.write(&ledger.EnrollHost{Name: "dc-1", Supplier: "west-dc", Class: ledger.ClassDatacenter, PublicKey: [32]byte(public)})
	s.write(&ledger.SetOffer{Host: "dc-1", Prices: ledger.Prices{Base: 1e8, CPU: 2e7, Memory: 3e6}})
	s.write(&ledger.SetRate{NUSDPerJoule: 50_000_000})
	s.write(&ledger.Mint{Amount: 1e15, Ref: "m"})
	var workers sync.WaitGroup
	for range 100 {
		workers.Go(func() {
			for range count / 100 {
				id := s.submit(rand.Text(), &ledger.OpenLease{Host: "dc-1", Namespace: "acme", Job: "job", Group: "group", Task: "task",
					Alloc: rand.Text() + "0123456789", Invocation: "0a1b2c3d", Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 1024}}).Lease.Lease
				s.clock.Add(1000)
				r := ledger.Record{Lease: id, Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Active: ledger.Totals{WallMs: 900, CPUMs: uint64(id % 900), MemoryMiBMs: 90_000}}
				r.Hash = wire.HashRecord(wire.AppendRecord(nil, &r))
				batch := &ledger.UsageBatch{Host: 1, Records: []ledger.Record{r}}
				batch.Signature = [64]byte(ed25519.Sign(key, wire.BatchSigningBytes(wire.AppendBatch(nil, 1, batch.Boot, batch.Records))))
				s.submit("", batch)
			}
		})
	}
	workers.Wait()
}

// usedBytes counts the pages that hold records, without the file's free ones.
func (s *server) usedBytes() (used int) {
	testkit.Must(0, s.withStore(func() error {
		return s.store.db.View(func(tx *bbolt.Tx) error {
			stats := tx.Bucket(bucketName).Stats()
			used = stats.LeafAlloc + stats.BranchAlloc
			return nil
		})
	}))
	return used
}

func (s *server) answer(q *Query) (answer *joulev1.Receipts) {
	s.eventually(func() (err error) {
		answer, err = s.Answer(s.t.Context(), q)
		return err
	})
	return answer
}

// Old leases take little room, and keep their receipts, also when the journal's files are in the archive.
func TestOldLeasesAreCompacted(t *testing.T) {
	testkit.Slow(t)
	const leases, day = 2000, 86_400_000
	archive := &flakyArchive{Dir: schedule.Dir{Path: t.TempDir()}}
	s := newServerWith(t, node.History{Archive: archive, Keep: 90 * 24 * time.Hour, SegmentBytes: 256 << 10, PackEvery: 100 * time.Millisecond})
	s.runLeases(leases)
	s.payOut(1)
	s.clock.Add(day)
	s.awaitMonth(leases + 2) // with the payout and the statement
	whole := s.usedBytes()

	s.clock.Add(400 * day)
	s.submit("", &ledger.Forget{})
	s.eventually(func() error {
		return s.view(func(t table, _ *seal.Sealer) error {
			if at, ok := t.find("statement 2026-11-01 customer/acme", math.MaxInt64); !ok || at.seal >= t.compacted() {
				return fmt.Errorf("%d seals are compacted", t.compacted())
			}
			return nil
		})
	})
	compact := s.usedBytes()
	t.Logf("a lease takes %d bytes in full, and %d compacted", whole/leases, compact/leases)
	if compact/leases > 256 {
		t.Errorf("400 days after their end, %d leases take %d bytes each", leases, compact/leases)
	}

	first := &Query{Owner: "host/dc-1", Names: []string{"lease L1"}}
	s.eventually(func() error {
		ctx, fetched := journal.CountFetches(t.Context())
		began := time.Now()
		answer, err := s.Answer(ctx, first)
		if err != nil || len(answer.Items) != 1 || fetched.Load() == 0 {
			return fmt.Errorf("got %v and %v without the archive", answer, err)
		}
		t.Logf("a receipt from the archive takes %s, and %d bytes", time.Since(began), fetched.Load())
		return nil
	})
	s.stop()
	s.start()
	began := time.Now()
	if pages := s.awaitMonth(leases + 3); pages < leases/pageStubs { // with the statement that ends the month
		t.Errorf("got %d pages, want at most %d stubs in each", pages, pageStubs)
	}
	t.Logf("the month takes %s to fetch and verify", time.Since(began))

	// A stranger can't make the server read the archive, and an archive that is down is no damage.
	archive.down.Store(true)
	strangers := s.answer(&Query{Owner: "customer/other", Names: []string{"lease L1", "lease L01", "lease L1\nx"}})
	if len(strangers.Items) > 0 || slices.ContainsFunc(strangers.Missing, func(m *joulev1.MissingReceipt) bool { return m.Reason != joulev1.MissingReceipt_REASON_NOT_FOUND }) {
		t.Errorf("a stranger gets %v", strangers)
	}
	if _, err := s.Answer(t.Context(), &Query{Names: []string{"lease L2", "lease L500"}}); !errors.Is(err, journal.ErrArchive) {
		t.Errorf("without the archive: got %v", err)
	}
	archive.down.Store(false)
	testkit.Must(s.Answer(t.Context(), first))
}
