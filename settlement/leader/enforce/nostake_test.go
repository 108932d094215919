package enforce

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A policy without a base asks no stake of a supplier whose leases are free. A fine of nothing would use up the evidence.
func TestAnOffenceWaitsWhileItsOwnSupplierNeedsNoStake(t *testing.T) {
	w := newWorld(t)
	w.do("factor", &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: 1, UnbondMs: 86_400_000}})
	w.do("supplier", &ledger.CreateSupplier{Name: "club"})
	w.do("host", &ledger.EnrollHost{Name: "h3", Supplier: "club", Class: ledger.ClassCrowd, PublicKey: [32]byte{3}})
	w.do("offer", &ledger.SetOffer{Host: "h3"})
	w.do("open", &ledger.OpenLease{Host: "h3", Namespace: "acme", Job: "j", Group: "g", Task: "main", Alloc: "a3", Invocation: "i",
		Resources: ledger.Resources{MilliCores: 1000}})
	w.do("lost", &ledger.CloseLease{Lease: 3, Reason: ledger.CloseHostLost})
	before := w.entries()
	if err := w.enforcer(On).reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	if now := w.entries(); now != before || !strings.Contains(w.log.String(), nothingRequired) {
		t.Errorf("got %d new entries and the log\n%s\nwant none, and what to do", now-before, &w.log)
	}
}
