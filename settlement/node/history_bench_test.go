package node

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// What goes through the whole history, for each lease in it: a backup, checking that,
// and an audit. At ten times the leases none of it may cost more for each, nor take more
// memory.
func BenchmarkHistory(b *testing.B) {
	sizes := []int{20_000, 200_000}
	if testing.Short() {
		sizes = []int{2000}
	}
	for _, leases := range sizes {
		dir := b.TempDir()
		m := newBenched(b, dir, workload.Sized(leases))
		for _, f := range workload.Sized(leases).Feeds(recordHash) {
			for f.Round() <= 3 {
				batch := &ledger.UsageBatch{Host: f.Host(), Records: make([]ledger.Record, min(1024, f.Rest()))}
				f.Fill(batch.Records)
				copy(batch.Signature[:], ed25519.Sign(workload.HostKey(f.Host()), wire.BatchSigningBytes(wire.AppendBatch(nil, batch.Host, batch.Boot, batch.Records))))
				m.now += 1000
				m.commit(b, ledger.Envelope{Command: batch})
			}
		}
		if err := m.journal.Sync(); err != nil {
			b.Fatal(err)
		}
		path := filepath.Join(b.TempDir(), "backup")
		for _, work := range []struct {
			name string
			do   func() error
		}{
			{"backup", func() error {
				f, err := os.Create(path)
				if err != nil {
					return err
				}
				return errors.Join(backup.Write(f, backup.Meta{}, backup.Source{State: m.ledger.State(), Extra: snapshotExtra(m.block, m.digest), Block: m.block,
					Digest: m.digest, Blocks: m.journal.Encoded(1)}), f.Close())
			}},
			{"verify", func() error {
				f, err := os.Open(path)
				if err != nil {
					return err
				}
				_, err = backup.Verify(f)
				return errors.Join(err, f.Close())
			}},
			{"audit", func() error {
				r, err := audit.Run(b.Context(), dir)
				if err == nil && !r.OK() {
					err = fmt.Errorf("%+v", r.Findings[:1])
				}
				return err
			}},
		} {
			b.Run(fmt.Sprintf("%s/leases=%d", work.name, leases), func(b *testing.B) {
				var spent time.Duration
				var most uint64
				n := 0
				for b.Loop() {
					began := processorTime(b)
					heap, err := mostHeap(work.do)
					if err != nil {
						b.Fatal(err)
					}
					spent += processorTime(b) - began
					most = max(most, heap)
					n += leases
				}
				b.ReportMetric(float64(spent.Microseconds())/float64(n), "cpu-us/lease")
				b.ReportMetric(float64(most)/float64(leases), "heap-B/lease")
			})
		}
	}
}

// mostHeap is by how much the heap grows at most while f runs.
func mostHeap(f func() error) (most uint64, err error) {
	in := func() uint64 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapInuse
	}
	runtime.GC()
	before, done := in(), make(chan error)
	go func() { done <- f() }()
	look := time.NewTicker(50 * time.Millisecond)
	defer look.Stop()
	for {
		select {
		case err = <-done:
			return most, err
		case <-look.C:
			most = max(most, in()-min(before, in()))
		}
	}
}
