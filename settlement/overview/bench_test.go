package overview

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// One customer has a million leases in 100 jobs, 20,000 of them open, on one supplier's 10,000 hosts.
func BenchmarkMillionLeases(b *testing.B) {
	hosts, leases := 10_000, 1_000_000
	if testing.Short() {
		hosts, leases = 100, 10_000
	}
	w, ctx := newWorld(b), b.Context()
	w.o.timing = defaultTiming
	w.do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1_000_000 * usd, Ref: "much"})
	for i := 3; i <= hosts; i++ {
		w.enroll(fmt.Sprint("h", i), "lab", usd+ledger.NUSD(i))
	}
	for i := range leases {
		if id := w.open(ledger.OpenLease{Host: fmt.Sprint("h", 1+i/50%hosts), Job: fmt.Sprint("job", i/50%100)}); i%50 != 0 {
			w.do(&ledger.CloseLease{Lease: id, Reason: ledger.CloseOperator})
		}
	}
	run := func(name string, call func()) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				call()
			}
		})
	}
	run("Customers", func() { must(w.o.Customers(ctx, "", firstPage)) })
	run("Suppliers", func() { must(w.o.Suppliers(ctx, "", firstPage)) })
	run("Hosts", func() { must(w.o.Hosts(ctx, "lab", "", firstPage)) })
	run("Host", func() { must(w.o.Hosts(ctx, "lab", "h7", firstPage)) })
	run("Jobs", func() { must(w.o.Jobs(ctx, "acme")) })
	run("Job", func() { must(w.o.Job(ctx, "acme", "job7", 0)) })
	run("Events", func() { must(w.o.Events(ctx, "acme", "")) })
	run("CustomerAlerts", func() { must(w.o.CustomerAlerts(ctx, "acme")) })
	run("SupplierAlerts", func() { must(w.o.SupplierAlerts(ctx, "lab")) })
	run("OperatorAlerts", func() { must(w.o.OperatorAlerts(ctx)) })
}
