package audit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// extras prices one extra dimension after the other. Each time a lease reports usage
// within its bound, and then beyond it.
func (w *world) extras() *world {
	for i := range dimension.Extras {
		offer := &ledger.SetOffer{Host: "h2", Prices: ledger.Prices{Base: usd / 7}}
		offer.Extra[i].Set, offer.Extra[i].Price = true, usd/13
		open := openLease("h2", "acme", dimension.Extra(i).Name)
		for k := range i + 1 {
			open.Extra[k].MaxPrice = usd
		}
		lease := w.do(offer, open).must(10).l.LeaseCount()
		r := &ledger.Record{Lease: lease, Epoch: 1, Extra: ledger.ExtraClaim{Known: 1 << i}}
		w.tasks[lease] = r
		for _, total := range []uint64{1_234_567, 1 << 50} {
			r.Extra.Active[i] = total
			w.use("h2", false, 900, 700, lease).must(1000)
		}
	}
	return w
}

// The audit's own arithmetic notices extra usage that doesn't match the charge or its bound.
func TestForgedExtraUsage(t *testing.T) {
	for i := range dimension.Extras {
		for want, total := range map[string]uint64{"its usage costs": 1, "at most": 1 << 60} {
			w := fullScript()
			for _, b := range w.blocks {
				for _, e := range b.Entries {
					if u, ok := e.Fact.(*ledger.ExtraUsage); ok && u.Known.Has(i) {
						u.Billed[i] = total
					}
				}
			}
			if got := fmt.Sprint(mustRun(t, write(t, w.blocks)).Findings); !strings.Contains(got, want) {
				t.Errorf("%s forged to %d: got %s, want %q", dimension.Extra(i).Name, total, got, want)
			}
		}
	}
}
