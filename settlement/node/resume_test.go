package node

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
)

// A log with a pool is recovered, and the first lease after that has a new number, also when the
// server has restarted in between.
func TestM16_ARecoveredServerSkipsNumbersFirst(t *testing.T) {
	dir := t.TempDir()
	n, _ := open(t, dir)
	keys := 0
	submit := func(cmd ledger.Command) ledger.Result {
		t.Helper()
		keys++
		res, err := n.Submit(t.Context(), ledger.Envelope{Key: fmt.Sprint(keys), Command: cmd})
		if err != nil || res.Err() != nil {
			t.Fatalf("%T: %v, %v", cmd, err, res.Err())
		}
		return res
	}
	member := func() uint64 {
		return submit(&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: fmt.Sprint("a", keys), Invocation: "i",
			Resources: ledger.Resources{MilliCores: 1000}, Slots: 1}).ID
	}
	for _, cmd := range []ledger.Command{&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, &ledger.SetRate{NUSDPerJoule: 1e9},
		&ledger.CreateSupplier{Name: "lab"}, &ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.SetOffer{Host: "h1"}} {
		submit(cmd)
	}
	member()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	rc := raftstore.Default()
	rc.ID = "s1"
	got, err := Recover(Config{Raft: rc, DataDir: dir}, []raftstore.Peer{{ID: "s1", Addr: "127.0.0.1:1"}}, slog.New(slog.DiscardHandler))
	if err != nil || got.Time == 0 {
		t.Fatalf("got %+v, %v", got, err)
	}
	resume := &ledger.Envelope{Key: "resume", Command: &ledger.StartRecovery{Server: "s1", Since: got.Time, At: got.Time}}
	for _, want := range []uint64{1_000_002, 1_000_003} {
		n, _ = openWith(t, Config{DataDir: dir, Resume: resume})
		if got := member(); got != want {
			t.Errorf("got lease %d, want %d", got, want)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
