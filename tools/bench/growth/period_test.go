package growth

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/server"
)

// The bills of all periods are the whole, also of leases that ended while conversion
// was paused and were charged in JOULE long afterwards. A page of leases that the
// journal finds by time lacks none.
func TestBillsOfPeriodsAreTheWhole(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(t, 3000)
		w.prepare()
		w.apply(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1_000_000_000_000, Ref: "j"},
			&ledger.CreateCustomer{Name: "in-joule", Namespace: "in-joule", PayIn: ledger.JOULE},
			&ledger.Deposit{Customer: "in-joule", Currency: ledger.JOULE, Amount: 1_000_000_000_000, Ref: "j"})
		bounds := []int64{int64(w.now)}
		late := 0
		for range 120 {
			switch r.IntN(5) {
			case 0:
				w.now += 1_000_000 // the last proposed rate is stale
			case 1:
				w.apply(&ledger.ProposeRate{NUSDPerJoule: 50_000_000 + ledger.NUSD(r.IntN(1000))})
			case 2:
				bounds = append(bounds, int64(w.now)+r.Int64N(2000))
			default:
				leases := make([]*ledger.OpenLease, 3)
				for i := range leases {
					leases[i] = &ledger.OpenLease{Namespace: []string{"in-joule", busy, "other-1"}[r.IntN(3)], Job: fmt.Sprint("job-", r.IntN(3)), Host: "host-1"}
				}
				w.run(leases, r.IntN(4) > 0)
				if state, _ := w.ledger.RateState(); state.Paused != ledger.PauseNone {
					late++
				}
			}
		}
		if late == 0 {
			t.Errorf("seed %d: nothing ran while conversion was paused", seed)
		}
		w.apply(&ledger.ProposeRate{NUSDPerJoule: 50_000_000})
		bounds = append(bounds, int64(w.now)+1)
		slices.Sort(bounds)
		bounds = slices.Compact(bounds)
		s := server.New(server.Default(), w, w.journal, nil, slog.New(slog.DiscardHandler))
		defer s.Close()
		for _, customer := range []string{"in-joule", busy} {
			for _, job := range []string{"", "job-1"} {
				type sums struct{ charged, paid, fee, wall int64 }
				bill := func(from, to int64) (out sums) {
					for after, more := uint64(0), true; more; {
						b, err := s.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: customer, Job: job, FromUnixMs: from, ToUnixMs: to, AfterId: after, PageSize: 7})
						if err != nil {
							t.Fatal(err)
						}
						out.charged, out.paid, out.fee = out.charged+b.ChargedNusd, out.paid+b.PaidNj, out.fee+b.FeeNj
						for _, l := range b.Leases {
							out.wall, after = out.wall+int64(l.Billed.WallMs), l.Id
						}
						if more = b.More; more && len(b.Leases) == 0 {
							t.Fatalf("a page of %d to %d is empty, and there are more", from, to)
						}
					}
					if customer == busy { // whose suppliers are paid later than it is charged
						out.paid, out.fee = 0, 0
					}
					return out
				}
				whole, parts := bill(0, bounds[len(bounds)-1]), sums{}
				for i, from := range bounds[:len(bounds)-1] {
					b := bill(from, bounds[i+1])
					parts = sums{parts.charged + b.charged, parts.paid + b.paid, parts.fee + b.fee, parts.wall + b.wall}
				}
				if whole != parts || whole.charged == 0 {
					t.Errorf("seed %d, %s, job %q: the periods' bills are %+v together, the whole is %+v", seed, customer, job, parts, whole)
				}
			}
		}
	}
}
