package sim

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/ledger"
	api "github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	settledDay = 70 // twice the time for which a lease is kept
	flatWithin = 1.1
)

// yearsResult is soak.json.
type yearsResult struct {
	Days           int          `json:"days"`
	LeasesADay     int          `json:"leases_a_day"`
	HeapGrowth     float64      `json:"heap_growth"`
	SnapshotGrowth float64      `json:"snapshot_growth"`
	SameHash       bool         `json:"restored_hash_equal"`
	BillLines      int          `json:"bill_lines_equal"`
	AuditHeapMB    [2]float64   `json:"audit_heap_mb"` // the most in the first and the second half of its time
	Samples        []yearSample `json:"samples"`
}

type yearSample struct {
	Day        int     `json:"day"`
	HeapMB     float64 `json:"heap_mb"`
	SnapshotMB float64 `json:"snapshot_mb"`
	LeasesKept int     `json:"leases_kept"`
	ReceiptsMB float64 `json:"receipts_db_mb"`
}

// TestSoakOfYears shows that memory stays flat (rule M17). Raft, ledger, journal, API and notary are real, and the
// ledger's clock is set. Nomad, the leader's duties and the report index don't run. The test fails if heap or
// snapshot grow by 10 %, or if the server restarts from its snapshot with another hash. It then audits the journal, and
// compares every line of every bill with that of a ledger that never forgot.
func TestSoakOfYears(t *testing.T) {
	if *soakOut == "" || *soakDays < settledDay {
		t.Skip("takes minutes: make soak DAYS=400")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU())) // only the soak in virtual time is faster on one
	y, out := startYears(t, false), yearsResult{Days: *soakDays, LeasesADay: *soakLeases}
	y.must(os.MkdirAll(*soakOut, 0o755))
	save := func(done string) {
		text, err := json.MarshalIndent(out, "", "  ")
		y.must(err, os.WriteFile(filepath.Join(*soakOut, "soak.json"), append(text, '\n'), 0o644))
		t.Log(time.Now().Format(time.TimeOnly), done)
	}
	notary, err := daemon.StartNotary(t.Context(), y.dir, y.node, 0, slog.New(slog.DiscardHandler))
	y.must(err)
	defer notary.Stop()
	for number := 1; number <= out.Days && !t.Failed(); number++ {
		y.runDay(number-1, out.LeasesADay)
		if number%settledDay != 0 && number != out.Days {
			continue
		}
		y.must(verifyReceipts(t.Context(), notary, "lease L1")) // which the ledger has forgotten
		sample := y.sample(number)
		_, sample.ReceiptsMB = usage(filepath.Join(y.dir, "receipts.db"))
		out.Samples = append(out.Samples, sample)
		first, last := out.Samples[0], out.Samples[len(out.Samples)-1]
		out.HeapGrowth, out.SnapshotGrowth = last.HeapMB/first.HeapMB, last.SnapshotMB/first.SnapshotMB
		save("sampled")
	}
	if out.HeapGrowth > flatWithin || out.SnapshotGrowth > flatWithin {
		t.Errorf("the heap has grown by a factor of %.3f, and the snapshot by %.3f", out.HeapGrowth, out.SnapshotGrowth)
	}
	notary.Stop()
	out.SameHash = y.restart()
	save("restored")
	y.must(y.node.Close())
	y.node = nil
	out.AuditHeapMB = y.audit()
	const sampledFrom = 100_000 // leases; a smaller audit ends before its heap has been sampled
	if y.opened >= sampledFrom && out.AuditHeapMB[1] > out.AuditHeapMB[0]*1.25 {
		t.Errorf("the audit's heap grows: %v MB", out.AuditHeapMB)
	}
	save("audited")
	y.openNode()
	y.api = api.New(api.Default(), y.node, y.node.Journal(), y, slog.New(slog.DiscardHandler))
	twin := y.neverForgetting()
	for _, customer := range tenants {
		out.BillLines += y.compareBills(twin, &joulev1.GetBillRequest{Customer: customer, PageSize: 10_000})
		save("compared the bill of " + customer)
	}
}

type byteCount int

func (n *byteCount) Write(b []byte) (int, error) {
	*n += byteCount(len(b))
	return len(b), nil
}

func (y *years) sample(number int) yearSample {
	y.must(y.node.Store().TakeSnapshot(y.t.Context())) // which cuts the log
	s := yearSample{Day: number}
	var size byteCount
	y.read(func(l *ledger.Ledger) {
		y.must(wire.WriteSnapshot(&size, l, nil))
		s.LeasesKept = l.LeasesKept()
	})
	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&memory)
	s.HeapMB, s.SnapshotMB = float64(memory.HeapAlloc)/1e6, float64(size)/1e6
	return s
}

// restart starts the server from a snapshot, and reports whether its state has the same hash.
func (y *years) restart() bool {
	y.stopServing()
	y.submit(&ledger.Tick{})
	y.must(y.node.Store().TakeSnapshot(y.t.Context()))
	var before, after [32]byte
	y.read(func(l *ledger.Ledger) { before = wire.HashState(l.State()) })
	y.must(y.node.Close())
	y.openNode()
	y.must(y.node.Read(y.t.Context(), func(l *ledger.Ledger) error {
		after = wire.HashState(l.State())
		return l.Verify()
	}))
	if before != after {
		y.t.Errorf("the restored server has the hash %x, want %x", after, before)
	}
	return before == after
}

// audit returns the largest live heap in each half of the audit's time, in MB.
func (y *years) audit() [2]float64 {
	var r *audit.Report
	var err error
	done := make(chan struct{})
	runtime.GC()
	go func() {
		defer close(done)
		r, err = audit.Run(y.t.Context(), filepath.Join(y.dir, "journal"))
	}()
	heap, live := []float64{0, 0}, []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for running := true; running; {
		select {
		case <-done:
			running = false
		case <-time.After(time.Second):
			metrics.Read(live)
			heap = append(heap, float64(live[0].Value.Uint64())/1e6)
		}
	}
	y.must(err)
	if !r.OK() || r.Leases != uint64(y.opened) {
		y.t.Errorf("the audit of %d leases has seen %d, and found %v", y.opened, r.Leases, r.Findings)
	}
	return [2]float64{slices.Max(heap[:len(heap)/2]), slices.Max(heap[len(heap)/2:])}
}

// compareBills compares all pages of a bill, and returns the number of its lines.
func (y *years) compareBills(twin *api.Server, r *joulev1.GetBillRequest) (lines int) {
	y.t.Helper()
	for {
		got, err := y.api.GetBill(y.t.Context(), r)
		want, twinErr := twin.GetBill(y.t.Context(), r)
		y.must(err, twinErr)
		if !proto.Equal(got, want) {
			y.t.Fatalf("bill %v:\ngot  %.3000v\nwant %.3000v", r, got.String(), want.String())
		}
		lines += len(got.Leases)
		if !got.More {
			return lines
		}
		r.AfterId = got.Leases[len(got.Leases)-1].Id
	}
}
