package overview

import "testing"

func TestUnprotectedHostsAreNamedToTheOperatorAndTheirSupplier(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.nodes[0].Unguarded, w.nodes[0].Supplier = true, "lab"
	const want = "WARNING hosts_unprotected: 1 host isn't protected from jobs: h1. Such hosts get no new jobs with templates, and serve no files but logs."
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), want)
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), want)
}

func TestSuppliersLearnNothingOfOthersUnprotectedHosts(t *testing.T) {
	w := newWorld(t)
	w.nodes[0].Unguarded, w.nodes[0].Supplier = true, "other"
	wantAlerts(t, must(w.o.SupplierAlerts(t.Context(), "lab")))
}
