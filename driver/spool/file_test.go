package spool

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/testneeds"
)

// TestTornWrite lays out what a power failure in the middle of a write leaves:
// some of its sectors, and of the others what was there before.
func TestTornWrite(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "spool.db")
	s := openTest(t, path)
	for i := range uint64(20) {
		putOne(t, s, wire.LeaseID(1+i%3), i)
	}
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	from := s.end
	var last []Update
	for i := range 12 { // several sectors long
		r := record(uint64(i))
		last = append(last, Update{Lease: wire.LeaseID(100 + i), Record: &r, State: bytes.Repeat([]byte{byte(i + 1)}, 100)})
	}
	if err := s.Put(last...); err != nil {
		t.Fatal(err)
	}
	to := s.end
	s.Close()
	after, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	first, n := int(from/sector), int((to-1)/sector-from/sector+1)
	if n < 5 {
		t.Fatalf("the write is only %d sectors long", n)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for round := range 200 {
		written := rng.Uint64()
		if round < n {
			written = 1<<round - 1 // in order, up to some sector
		}
		if written |= 1 << n; written&(1<<n-1) == 1<<n-1 {
			continue // it is whole
		}
		torn := bytes.Clone(before)
		for i := range n {
			if written>>i&1 == 1 {
				at := (first + i) * sector
				copy(torn[at:at+sector], after[at:])
			}
		}
		p := filepath.Join(dir, "torn.db")
		if err := os.WriteFile(p, torn, 0o600); err != nil {
			t.Fatal(err)
		}
		// The next write goes over the remains, and a reader gets past them.
		for range 2 {
			s, err := Open(p, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			if s.SetAside() != "" || s.Count() < 20 || len(pending(t, s, 100)) != s.Count() {
				t.Fatalf("sectors %b: got %d records, set aside %q, want 20 and no damage", written, s.Count(), s.SetAside())
			}
			putOne(t, s, 1, 99)
			s.Close()
		}
	}
}

// TestZeroedFrames is what a disk leaves that loses blocks which were durable.
func TestZeroedFrames(t *testing.T) {
	path := filepath.Join(t.TempDir(), "spool.db")
	s := openTest(t, path)
	for i := range uint64(50) {
		putOne(t, s, 1, i)
	}
	s.Close()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(b[2048:4096])
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	s = openTest(t, path)
	if s.SetAside() == "" || s.Count() < 30 || s.Count() >= 50 {
		t.Errorf("got %d records, set aside %q, want the damage found and the others carried over", s.Count(), s.SetAside())
	}
}

// A host that was offline for long has filled its own disk. Once its records are
// acknowledged it needs nobody's help to go on.
func TestAcknowledgementsMakeRoom(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("needs permission to mount a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, 0); err != nil {
			t.Errorf("unmount: %v", err)
		}
	})
	s, err := Open(filepath.Join(dir, "spool.db"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const each = 50 // records of a lease
	lease := func(i int) wire.LeaseID { return wire.LeaseID(1 + i/each) }
	for i := 0; err == nil; i++ {
		r := record(1)
		err = s.Put(Update{Lease: lease(i), Record: &r})
	}
	if !errors.Is(err, ErrFull) {
		t.Fatalf("Put: got %v, want ErrFull", err)
	}
	full := s.Count()
	if full < 2000 {
		t.Errorf("got %d records on the disk", full)
	}
	for i := range full {
		if err := s.Ack(Acked{lease(i), uint64(i%each + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	if r := putOne(t, s, 1, 2); r.Seq != each+1 {
		t.Errorf("got sequence %d after %d", r.Seq, each)
	}
	if info, err := os.Stat(s.path); err != nil || info.Size() > 128<<10 {
		t.Errorf("the file is still %d bytes long (%v)", info.Size(), err)
	}
}

// TestFileStaysSmall is the daily life of a host: what is acknowledged leaves
// nothing behind.
func TestFileStaysSmall(t *testing.T) {
	s := openTest(t, filepath.Join(t.TempDir(), "spool.db"))
	s.anew = 32 << 10
	longest := int64(0)
	for i := range uint64(500) {
		r := record(i)
		if err := s.Put(Update{Lease: wire.LeaseID(1 + i%10), Record: &r, State: make([]byte, 200)}); err != nil {
			t.Fatal(err)
		}
		if err := s.Ack(Acked{r.Lease, r.Seq}); err != nil {
			t.Fatal(err)
		}
		longest = max(longest, s.file.size)
	}
	if longest > 128<<10 {
		t.Errorf("the file was %d bytes long", longest)
	}
}

// Rule U7: a record is on disk before it can be sent. A power failure leaves the
// file as it was when it was last synced.
func TestU7_OnDiskBeforeItIsPending(t *testing.T) {
	path := filepath.Join(t.TempDir(), "spool.db")
	s := openTest(t, path)
	var left []byte
	var sendable int
	defer func(was func(int) error) { fdatasync = was }(fdatasync)
	fdatasync = func(int) (err error) {
		left, err = os.ReadFile(path)
		sendable = s.Count()
		return err
	}
	for i := range 5 {
		putOne(t, s, 1, uint64(i))
		if sendable != i {
			t.Errorf("%d records can be sent before record %d is on disk", sendable, i+1)
		}
		after := filepath.Join(t.TempDir(), "spool.db")
		if err := os.WriteFile(after, left, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := len(pending(t, openTest(t, after), 100)); got != i+1 {
			t.Errorf("a power failure leaves %d records of %d", got, i+1)
		}
	}
}
