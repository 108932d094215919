package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// What a server pays for a usage record once its log entry is committed:
// decoding, the ledger, the block, the journal and its index. Processor time of
// the whole process, for a part of it is not on the applying goroutine.
func BenchmarkApply(b *testing.B) {
	spec := workload.Sized(500_000)
	m := newBenched(b, b.TempDir(), spec)
	feeds, envs := spec.Feeds(recordHash), []ledger.Envelope(nil)
	for _, size := range []int{64, 1024} {
		b.Run(fmt.Sprintf("records=%d", size), func(b *testing.B) {
			const perEntry = 2048 // a full log entry
			turn := 0
			entry := func() []byte {
				for range perEntry / size {
					f := feeds[turn%len(feeds)]
					turn++
					records := make([]ledger.Record, size)
					f.Fill(records)
					envs = append(envs, ledger.Envelope{Command: &ledger.UsageBatch{Host: f.Host(), Records: records}})
				}
				m.now += ledger.Time(spec.StepMs)
				out := wire.AppendCommandBatch(nil, &wire.CommandBatch{Time: m.now, Envelopes: envs})
				envs = envs[:0]
				return out
			}
			var spent time.Duration
			n := 0
			for b.Loop() {
				b.StopTimer()
				entries := make([][]byte, 64)
				for i := range entries {
					entries[i] = entry()
				}
				b.StartTimer()
				began := processorTime(b)
				for _, e := range entries {
					m.apply(b, e)
				}
				spent += processorTime(b) - began
				n += len(entries) * perEntry
			}
			b.ReportMetric(float64(spent.Nanoseconds())/float64(n), "cpu-ns/record")
		})
	}
}

// benched is a machine with a workload's leases, and what the log would add.
type benched struct {
	machine
	index uint64
	now   ledger.Time
}

func newBenched(tb testing.TB, dir string, spec workload.Spec) *benched {
	jrn, err := journal.Open(dir)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := jrn.Close(); err != nil {
			tb.Error(err)
		}
	})
	m := &benched{now: 1_700_000_000_000, machine: machine{ledger: ledger.New(), journal: jrn, fatal: func(err error) { tb.Fatal(err) },
		log: slog.New(slog.DiscardHandler), pools: newPoolNews(), closing: context.Background(), clock: &clock{wall: time.Now}}}
	setup := slices.Collect(spec.Setup())
	for envs := range slices.Chunk(setup, 1024) {
		m.commit(tb, envs...)
	}
	return m
}

func (m *benched) commit(tb testing.TB, envs ...ledger.Envelope) {
	m.apply(tb, wire.AppendCommandBatch(nil, &wire.CommandBatch{Time: m.now, Envelopes: envs}))
}

func (m *benched) apply(tb testing.TB, entry []byte) {
	m.index++
	if results, ok := m.Apply(m.index, entry).([]ledger.Result); !ok || results[0].Code != ledger.CodeOK {
		tb.Fatalf("entry %d: %+v", m.index, results)
	}
}

func recordHash(r *ledger.Record) ledger.Hash {
	var buf [wire.RecordSizeMax]byte
	return wire.HashRecord(wire.AppendRecord(buf[:0], r))
}

func processorTime(tb testing.TB) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
