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

func TestR7_ABackdatedDeadlineTakesNothingBack(t *testing.T) {
	const minute, clocks = 60_000, 1100 // see above
	for name, c := range map[string]struct{ reported, ago, want uint64 }{
		"the host was last heard after two minutes": {minute, 8 * minute, 2 * minute},
		"it has reported to another server":         {5 * minute, 8 * minute, 5 * minute},
		"longer ago than there is time":             {minute, 1 << 63, minute},
		"a later one changes nothing":               {minute, 0, 2 * minute},
	} {
		b := reportBench(t)
		lease, opened := b.open("run"), b.now
		b.wall(lease, c.reported, false)
		b.now = opened + 10*minute
		b.must(&ledger.BackdateLeaseDeadline{Lease: lease, AgoMs: 8 * minute})
		b.must(&ledger.BackdateLeaseDeadline{Lease: lease, AgoMs: c.ago})
		b.l = throughSnapshot(t, b.l)
		b.wall(lease, 10*minute, true)
		if got := b.lease(lease).Billed.WallMs; got < c.want || got > c.want+2*clocks {
			t.Errorf("%s: %d ms are paid, want %d", name, got, c.want)
		}
		b.refused(&ledger.BackdateLeaseDeadline{Lease: lease}, ledger.CodeClosed)
	}
}
