package enforce

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Closing a lost host's lease costs the same, however many it has had.
func BenchmarkLostHost(b *testing.B) {
	for _, past := range []int{0, 500, 5000} {
		b.Run(fmt.Sprint("closed=", past), func(b *testing.B) {
			w := newWorld(b)
			w.do("stake", &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{UnbondMs: 86_400_000}})
			open := func(alloc string) ledger.LeaseID {
				return w.do(alloc, &ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "g", Task: "main", Alloc: alloc, Invocation: "i",
					Resources: ledger.Resources{MilliCores: 1000}}).Lease.Lease
			}
			var seeding sync.WaitGroup
			for worker := range 50 {
				seeding.Go(func() {
					for i := worker; i < past; i += 50 {
						w.do(fmt.Sprint("close", i), &ledger.CloseLease{Lease: open(fmt.Sprint("past", i)), Reason: ledger.CloseOperator})
					}
				})
			}
			seeding.Wait()
			w.silent[1], w.answers["s2"] = time.Hour, []time.Duration{time.Hour, 0}
			e := w.enforcer(On)
			for i := 0; b.Loop(); i++ {
				b.StopTimer()
				alloc := fmt.Sprint("lost", i)
				lease := open(alloc)
				w.lost[alloc] = nil
				b.StartTimer()
				err := e.lostHosts(b.Context())
				_ = w.node.ReadHere(func(l *ledger.Ledger) {
					if at, _ := l.Place(lease); !at.Closed {
						b.Errorf("the lease is open: %v", err)
					}
				})
			}
		})
	}
}
