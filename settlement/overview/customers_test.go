package overview

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestCreditLastsAndSuspensionAlerts(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.do(&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 4 * usd}}, &ledger.SetCreditLine{Customer: "acme", Limit: 960 * usd, Why: "contract"})
	w.run(w.open(ledger.OpenLease{Host: "h1", Job: "web"}), time.Hour, false)
	if c := must(w.o.Customers(ctx, "acme", firstPage)).Customers[0]; c.Left != 1056*usd || c.RunsOutUnixMs != w.now.Add(11*day).UnixMilli() {
		t.Errorf("got %v, want a day of its own money and ten on credit", c)
	}
	w.do(&ledger.SuspendCustomer{Customer: "acme", Why: "unpaid"})
	wantAlerts(t, must(w.o.CustomerAlerts(ctx, "acme")), "CRITICAL customer_suspended: The account is suspended, so no task can run.")
	w.do(&ledger.ResumeCustomer{Customer: "acme"})
	wantAlerts(t, must(w.o.CustomerAlerts(ctx, "acme")))
}
