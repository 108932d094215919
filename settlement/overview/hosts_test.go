package overview

import (
	"fmt"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestHostsSayWhatIsWrong(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	for _, name := range []string{"silent", "drained", "retired", "away"} {
		w.enroll(name, "lab", usd)
	}
	w.enroll("new", "lab", 0)
	w.open(ledger.OpenLease{Host: "h1", Job: "web"})
	w.open(ledger.OpenLease{Host: "h2", Job: "web"})
	w.do(&ledger.RetireHost{Host: "retired"})
	w.nodes[1].Fault, w.silent[3], w.nodes[3].Open, w.nodes[5].Host = "data_dir: /var/lib/joule is full", 4*time.Minute, false, "another"
	wantLines(t, must(w.o.Hosts(ctx, "lab", "", firstPage)).Hosts, func(h *joulev1.HostSummary) string { return show(h.Condition) },
		"OK works: 1 task", "CRITICAL disk full: data_dir: /var/lib/joule is full; 1 task keeps running", "CRITICAL silent: last seen 4 minutes ago",
		"IDLE drained: it takes no new work", "IDLE retired", "CRITICAL not connected: Nomad, which places the tasks, can't reach it", "WARNING no offer: it has no prices")
	if page := must(w.o.Hosts(ctx, "", "", Page{After: 1, Size: 2})); len(page.Hosts) != 2 || page.Hosts[0].Id != 2 || !page.More {
		t.Errorf("got %v", page)
	}

	w.do(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 200 * joule, UnbondMs: 86_400_000}})
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), "CRITICAL host_silent: silent is offline and earns nothing: last seen 4 minutes ago.",
		"CRITICAL stake_short: The stake is 1,200.00 JOULE short, so no host gets new work.", "WARNING host_no_offer: new gets no new work: it has no prices.")
	wantLines(t, must(w.o.Suppliers(ctx, "", firstPage)).Suppliers, func(s *joulev1.SupplierSummary) string { return show(s.Hosts) }, "CRITICAL 1 is offline, 1 has no prices, 4 lack stake")
}

func TestPricesAreComparedWithSimilarHosts(t *testing.T) {
	w := newWorld(t)
	w.do(&ledger.CreateSupplier{Name: "rival"})
	for i, price := range []ledger.NUSD{9 * usd, usd, 2 * usd, 50 * usd} {
		w.enroll(fmt.Sprint("r", i), "rival", price)
		w.nodes[2+i].GPUModel = "H100"
	}
	w.nodes[0].GPUs, w.nodes[0].GPUModel, w.silent[6] = 2, "H100", time.Hour
	h := must(w.o.Hosts(t.Context(), "lab", "h1", firstPage)).Hosts[0]
	wantLines(t, h.Comparisons, func(c *joulev1.PriceComparison) string {
		return join(" ", h.Gpus, "against", h.Similar, c.Dimension, dollars(c.Own), dollars(c.Lowest), dollars(c.Median), dollars(c.Highest))
	}, "2 × H100 against 3 other crowd hosts with H100 base $0.36 $1.00 $2.00 $9.00")
	if _, err := w.o.Hosts(t.Context(), "lab", "r1", firstPage); err == nil {
		t.Error("lab sees its rival's host")
	}
}
