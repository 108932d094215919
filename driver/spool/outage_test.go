package spool

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/settlement/wire"
)

// claims is what a server knows of a lease. It takes records as the ledger does.
type claims struct {
	Seq     uint64
	Active  map[uint32]wire.Totals // by epoch
	Standby wire.Totals
	Closed  bool
}

// after returns what the server knows once it got the records, too.
func (c claims) after(records ...wire.Record) claims {
	active := map[uint32]wire.Totals{}
	maps.Copy(active, c.Active)
	c.Active = active
	for _, r := range records {
		a, s := active[r.Epoch], c.Standby
		if r.Seq > c.Seq && !c.Closed && take(&a, &r.Active, r.Known) && take(&s, &r.Standby, r.Known) {
			active[r.Epoch] = a
			c.Seq, c.Standby, c.Closed = r.Seq, s, r.Final
		}
	}
	return c
}

// take replaces the totals that are known; false: one would become less.
func take(t, said *wire.Totals, known wire.Known) bool {
	for _, v := range []struct {
		known    wire.Known
		was, now *uint64
	}{
		{wire.KnownWall, &t.WallMs, &said.WallMs}, {wire.KnownCPU, &t.CPUMs, &said.CPUMs},
		{wire.KnownGPU, &t.GPUMs, &said.GPUMs}, {wire.KnownMemory, &t.MemoryMiBMs, &said.MemoryMiBMs},
	} {
		if known&v.known == 0 {
			continue
		}
		if *v.now < *v.was {
			return false
		}
		*v.was = *v.now
	}
	return true
}

func ofLease(id wire.LeaseID, records []wire.Record) []wire.Record {
	return slices.DeleteFunc(slices.Clone(records), func(r wire.Record) bool { return r.Lease != id })
}

// An outage of a day leaves a file as small as one of some minutes, and the
// server is told as much as if it had never been away.
func TestLongOutage(t *testing.T) {
	noSync(t)
	path := filepath.Join(t.TempDir(), "spool.db")
	s := openTest(t, path)
	const leases = 6
	checkpoints := 43_200
	if testing.Short() {
		checkpoints = 4000
	}
	var told [leases]claims
	var used [leases]wire.Record // so far
	longest := int64(0)
	for i := range checkpoints {
		records, updates := used, make([]Update, leases)
		for j := range records {
			r := &records[j]
			r.Known = wire.KnownWall | wire.KnownCPU
			if epoch := uint32(1 + 3*i/checkpoints); epoch != r.Epoch {
				r.Epoch, r.Active = epoch, wire.Totals{}
			}
			if i/500%2 == 0 {
				r.Active.WallMs, r.Active.CPUMs = r.Active.WallMs+2000, r.Active.CPUMs+uint64(j)
			} else {
				r.Standby.WallMs += 2000
			}
			r.Final = j%2 == 0 && i == checkpoints-1
			updates[j] = Update{Lease: wire.LeaseID(j + 1), Record: r, State: make([]byte, 130)}
		}
		if err := s.Put(updates...); err != nil {
			t.Fatal(err)
		}
		for j := range records {
			told[j] = told[j].after(records[j])
		}
		used = records
		longest = max(longest, s.file.size)
	}
	if most := int64(2 * anewMin); longest > most {
		t.Errorf("the file was %d bytes long, want at most %d", longest, most)
	}
	s.Close()
	// The time that opening takes must not grow with the outage: it reads the file once, and syncs little.
	syncs := 0
	fdatasync = func(int) error {
		syncs++
		return nil
	}
	read := bytesReadBy(t, func() { s = openTest(t, path) })
	if most := s.file.size + blockSize; read > most || syncs > 2 {
		t.Errorf("opening read %d bytes and synced %d times, want at most %d bytes and 2 syncs", read, syncs, most)
	}
	if n := s.Count(); n != leases*pendingMax {
		t.Errorf("%d records are pending, want %d", n, leases*pendingMax)
	}
	// In batches, as a session does.
	var heard [leases]claims
	for s.Count() > 0 {
		var acked []Acked
		for _, r := range pending(t, s, 100) {
			heard[r.Lease-1] = heard[r.Lease-1].after(r)
			acked = append(acked, Acked{r.Lease, r.Seq})
		}
		if err := s.Ack(acked...); err != nil {
			t.Fatal(err)
		}
	}
	for j := range heard {
		if diff := cmp.Diff(told[j], heard[j]); diff != "" {
			t.Errorf("what the server knows of lease %d (-want +got):\n%s", j+1, diff)
		}
	}
}

// bytesReadBy returns how many bytes the system calls of fn read, by the kernel's count.
func bytesReadBy(t *testing.T, fn func()) int64 {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	count := func() (n int64) {
		b, err := os.ReadFile("/proc/thread-self/io")
		if err != nil {
			t.Skipf("needs the kernel's I/O accounting: %v", err)
		}
		if _, err := fmt.Sscanf(string(b), "rchar: %d", &n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	before := count()
	fn()
	return count() - before
}

// A record stays for as long as no later one says all that it does: the server
// would be told less.
func TestRecordsThatNoLaterOneIncludes(t *testing.T) {
	noSync(t)
	for name, change := range map[string]func(*wire.Record){
		"another epoch":  func(r *wire.Record) { r.Epoch++ },
		"unknown CPU":    func(r *wire.Record) { r.Known, r.Active.CPUMs, r.Standby.CPUMs = wire.KnownWall, 0, 0 },
		"known memory":   func(r *wire.Record) { r.Known |= wire.KnownMemory },
		"a flag less":    func(r *wire.Record) { r.Quality = 0 },
		"less active":    func(r *wire.Record) { r.Active.WallMs-- },
		"less CPU":       func(r *wire.Record) { r.Active.CPUMs-- },
		"less GPU":       func(r *wire.Record) { r.Active.GPUMs-- },
		"less memory":    func(r *wire.Record) { r.Active.MemoryMiBMs-- },
		"less standby":   func(r *wire.Record) { r.Standby.WallMs-- },
		"after the last": func(*wire.Record) {},
	} {
		t.Run(name, func(t *testing.T) {
			s := openTest(t, filepath.Join(t.TempDir(), "spool.db"))
			some := wire.Totals{WallMs: 10, CPUMs: 10, GPUMs: 10, MemoryMiBMs: 10}
			r := wire.Record{Epoch: 1, Known: wire.KnownWall | wire.KnownCPU, Quality: wire.QualityExitEstimated, Active: some, Standby: some}
			for i := range 3 * pendingMax {
				if i == pendingMax {
					change(&r)
				}
				r := r
				r.Final = name == "after the last" && i == pendingMax-1
				if err := s.Put(Update{Lease: 1, Record: &r}); err != nil {
					t.Fatal(err)
				}
			}
			rs := pending(t, s, 1000)
			if len(rs) != pendingMax || !slices.ContainsFunc(rs, func(r wire.Record) bool { return r.Seq == pendingMax }) {
				t.Errorf("%d records are pending, without the last one before the change", len(rs))
			}
		})
	}
}

// A chain that was lost goes on behind a gap.
func TestGapInAnOutage(t *testing.T) {
	noSync(t)
	s := openTest(t, filepath.Join(t.TempDir(), "spool.db"))
	for range 3 {
		putOne(t, s, 1, 1)
	}
	if err := s.Forget(1); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		r := record(1)
		if err := s.Put(Update{Lease: 1, Record: &r, Base: 1000}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Ack(Acked{1, 500}); err != nil {
		t.Fatal(err)
	}
	if rs := pending(t, s, 10); len(rs) != 3 || rs[0].Seq != 1001 || s.Count() != 3 {
		t.Errorf("pending: got %+v (count %d), want the three behind the gap", rs, s.Count())
	}
}

// noSync lets a test write much in little time.
func noSync(t *testing.T) {
	was := fdatasync
	fdatasync = func(int) error { return nil }
	t.Cleanup(func() { fdatasync = was })
}

// A power failure at any write of an outage, also in the middle of writing the
// file anew, leaves all that the server needs.
func TestU7_PowerFailureInAnOutage(t *testing.T) {
	dir, after := t.TempDir(), filepath.Join(t.TempDir(), "spool.db")
	path := filepath.Join(dir, "spool.db")
	s := openTest(t, path)
	s.anew = 4 << 10
	durable, failures, anew := uint64(0), 0, 0
	check := func() error {
		for _, suffix := range []string{"", nextSuffix} {
			b, err := os.ReadFile(path + suffix)
			if err == nil {
				err = os.WriteFile(after+suffix, b, 0o600)
			}
			if err != nil {
				return err
			}
		}
		left, err := Open(after, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		defer left.Close()
		rs, err := left.Pending(1 << 20)
		if err != nil {
			return err
		}
		heard := claims{}.after(rs...)
		// The record that is being written may be there, too.
		if left.SetAside() != "" || len(rs) > pendingMax || heard.Seq < durable || heard.Active[1].WallMs != 1000*heard.Seq {
			t.Errorf("after record %d: %d are left, which come to %+v", durable, len(rs), heard)
		}
		return nil
	}
	defer func(was func(int) error) { fdatasync = was }(fdatasync)
	var failure func(int) error
	failure = func(int) error {
		failures++
		fdatasync = func(int) error { return nil }
		defer func() { fdatasync = failure }()
		return check()
	}
	fdatasync = failure
	for i := range uint64(500) {
		file := s.file
		durable = putOne(t, s, 1, 1000*(i+1)).Seq
		if s.file != file {
			anew++
		}
	}
	if failures < 500 || anew < 2 {
		t.Errorf("%d power failures, the file written anew %d times", failures, anew)
	}
}
