package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestU11_ALeaseIsPaidUntilItsDeadline(t *testing.T) {
	b := reportBench(t)
	stopped, revived := b.open("stopped"), b.open("revived")
	b.now += 60_000
	b.must(&ledger.SetLeaseDeadline{Lease: stopped, Ms: 120_000})
	b.must(&ledger.SetLeaseDeadline{Lease: revived, Ms: 120_000})
	b.must(&ledger.SetLeaseDeadline{Lease: revived})
	b.l = throughSnapshot(t, b.l)

	b.wall(stopped, 3_600_000, true)
	b.wall(revived, 3_600_000, true)
	const clocks = 1090 // rule U3 allows a second, and 0.05 %
	if got := b.lease(stopped).Billed.WallMs; got != 180_000+clocks {
		t.Errorf("the lease with a deadline is paid for %d ms, want three minutes", got)
	}
	if got := b.lease(revived).Billed.WallMs; got != 3_600_000 {
		t.Errorf("the lease whose deadline was lifted is paid for %d ms, want an hour", got)
	}
	b.refused(&ledger.SetLeaseDeadline{Lease: stopped, Ms: 1}, ledger.CodeClosed)
	if left := b.l.State().Deadlines; len(left) > 0 {
		t.Errorf("ended leases have deadlines: %+v", left)
	}
}
