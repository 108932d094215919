package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
)

// An extra price survives an older client's offer, reaches the host with the lease, and is
// billed within the job's limit.
func TestExtraDimensionFromOfferToBill(t *testing.T) {
	for i := range dimension.Extras {
		d, row := dimension.Extra(i), dimension.Core+i
		f := start(t)
		f.world()
		prices := new(joulev1.Prices)
		prices.Set(row, int64(d.Unit.PerPrice)) // 1 nUSD a unit
		for key, p := range []*joulev1.Prices{prices, {}} {
			_, err := f.api.SetOffer(t.Context(), &joulev1.SetOfferRequest{Key: fmt.Sprint("x", key), Host: "h1", Prices: p})
			f.ok(err)
		}
		f.allocs.tasks["a1"].MaxPerMs[i] = 7
		lease := f.openLease()
		if lease.Prices.Vector() != prices.Vector() {
			t.Fatalf("got prices %v, want %v", lease.Prices, prices)
		}
		s, err := f.connect("h1", "crowd", f.key)
		f.ok(err)
		explain := func() *joulev1.ExplainLeaseResponse {
			e, err := f.api.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease.LeaseId})
			f.ok(err)
			return e
		}
		if line := explain().Cost[dimension.Core]; line.Dimension != d.Name || !strings.Contains(line.Arithmetic, "not reported") {
			t.Errorf("before a record: got %v", line)
		}
		r := record(lease.LeaseId, 1, 100)
		r.Compact, r.Extra.Known, r.Extra.Active[i] = true, 1<<i, 1000
		batch := s.batch(r)
		s.send(batch, s.sign(batch))
		e := explain()
		if l := e.Lease; l.ChargedNusd != 700 || e.RecomputedNusd != "700" || l.Billed.Vector()[row] != 700 || l.Refused.Vector()[row] != 300 || !slices.Equal(l.Bounds, []string{d.Bound}) {
			t.Errorf("%s: got %v, want 700 billed and 300 refused", d.Name, e)
		}
	}
}
