package ledger_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// BenchmarkDryRun rehearses a deposit on a fork and on a copy, of a small and a large ledger.
func BenchmarkDryRun(b *testing.B) {
	sizes := []int{5000, 500_000}
	if testing.Short() {
		sizes = sizes[:1]
	}
	for _, leases := range sizes {
		w := newBench(b, ledger.USD, ledger.Prices{Base: 1})
		w.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: usd, Ref: "first"})
		for i := range leases {
			w.l.Apply(w.now, &ledger.Envelope{Key: fmt.Sprint("open ", i), Command: openCommand(fmt.Sprint(i))})
			w.l.TakeEntries()
		}
		order := &ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: usd, Ref: "second"}}
		b.Run(fmt.Sprint("fork/", w.l.LeasesKept()), func(b *testing.B) {
			for b.Loop() {
				w.l.Fork().Rehearse(w.now, order)
			}
		})
		b.Run(fmt.Sprint("copy/", w.l.LeasesKept()), func(b *testing.B) {
			for b.Loop() {
				l, _, err := wire.ReadSnapshot(bytes.NewReader(snapshotBytes(b, w.l)))
				if err != nil {
					b.Fatal(err)
				}
				l.Rehearse(w.now, order)
			}
		})
	}
}
