package report_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// What it costs to follow 10,000 running leases for a minute: 30 records each, and one write.
func BenchmarkFollow(b *testing.B) {
	const leases, records, perBlock = 10_000, 30, 100
	w := newWorld(b)
	w.do(&ledger.Mint{Amount: 1_000_000 * usd, Ref: "m"})
	for i := range leases {
		w.open("acme", fmt.Sprint(i%1000), "h1", fmt.Sprint(i))
	}
	ok(b, w.index.Write(b.Context()))
	for seq := uint64(0); b.Loop(); {
		b.StopTimer()
		for range records {
			seq, w.now = seq+2, w.now.Add(2*time.Second)
			for first := ledger.LeaseID(1); first <= leases; first += perBlock {
				batch := &ledger.UsageBatch{Host: 1}
				for i := range ledger.LeaseID(perBlock) {
					batch.Records = append(batch.Records, ledger.Record{Lease: first + i, Seq: seq, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: seq * 1000}})
				}
				w.do(batch)
			}
		}
		ok(b, w.journal.Flush())
		b.StartTimer()
		ok(b, w.index.Write(b.Context()))
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*leases*records), "ns/record")
}
