package overview

import "testing"

func TestH8_AFaultyCardIsNamedToTheOperatorAndItsSupplier(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.nodes[0].GPUFault, w.nodes[0].Supplier = "GPU GPU-a (X) is gone:\nrun `this`", "lab"
	const want = "WARNING hosts_gpu_faulty: 1 host has a faulty GPU: h1. h1 says: GPU GPU-a (X) is gone: run 'this'."
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), want)
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), want)
}

func TestSuppliersLearnNothingOfOthersCards(t *testing.T) {
	w := newWorld(t)
	w.nodes[0].GPUFault, w.nodes[0].Supplier = "GPU GPU-a (X) is gone", "other"
	wantAlerts(t, must(w.o.SupplierAlerts(t.Context(), "lab")))
}
