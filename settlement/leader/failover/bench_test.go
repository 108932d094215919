package failover

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// still is a replicated ledger of which nothing is asked.
type still struct{ l *ledger.Ledger }

func (s still) ReadHere(fn func(*ledger.Ledger)) error { fn(s.l); return nil }
func (s still) Now() ledger.Time                       { return s.l.Now() }
func (s still) Submit(context.Context, ledger.Envelope) (ledger.Result, error) {
	panic("nothing is to be moved")
}

// manyPools is a ledger with pools of one slot and one standby, each member on a host of
// its own, and a controller that hears them all.
func manyPools(b *testing.B, n int) *Controller {
	l := ledger.New()
	key := 0
	do := func(cmd ledger.Command) {
		key++
		if res := l.Apply(1000, &ledger.Envelope{Key: fmt.Sprint(key), Command: cmd}); res.Err() != nil {
			b.Fatalf("%T: %v", cmd, res.Err())
		}
		l.TakeEntries()
	}
	do(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e17, Ref: "p"})
	do(&ledger.SetRate{NUSDPerJoule: 1e9})
	do(&ledger.CreateSupplier{Name: "lab"})
	w := witness.New()
	w.Open()
	for i := range 2 * n {
		host := fmt.Sprint("h", i)
		do(&ledger.EnrollHost{Name: host, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1, byte(i), byte(i >> 8), byte(i >> 16)}})
		do(&ledger.SetOffer{Host: host, Prices: ledger.Prices{Base: 1}})
		do(&ledger.OpenLease{Host: host, Namespace: "acme", Job: fmt.Sprint("j", i/2), Group: "g", Task: "main", Alloc: host, Invocation: "i",
			Resources: ledger.Resources{MilliCores: 1000}, Slots: 1})
		at, _ := l.Place(ledger.LeaseID(i + 1))
		w.Heartbeat(l, ledger.HostID(i+1), []witness.Member{{Lease: ledger.LeaseID(i + 1), Epoch: at.Epoch, Ready: true}}, 0)
	}
	cfg := Default()
	cfg.Suspect = time.Hour
	c, err := New(cfg, Deps{Node: still{l}, Witness: w, LeaderSince: func(time.Duration) time.Time { return time.Unix(0, 0) }, VotersStableFor: func() time.Duration { return time.Hour }}, slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	c.reconcile(b.Context())
	return c
}

// What 50 looks a second cost where nothing is wrong: the same for each pool, however many
// there are.
func BenchmarkLook(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprintf("pools=%d", n), func(b *testing.B) {
			c := manyPools(b, n)
			for b.Loop() {
				c.reconcile(b.Context())
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(n), "ns/pool")
		})
	}
}
