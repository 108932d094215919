package overview

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/hostneeds"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestAnOutdatedRuncIsNamedToTheOperatorAndItsSupplier(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.nodes[0].RuncVersion, w.nodes[0].Supplier = "1.1.5+ds1. Run `this`", "lab"
	w.nodes[1].RuncVersion, w.nodes[1].Supplier = "1.6.1", "lab"
	const want = "WARNING hosts_runc_outdated: 1 host has a runc that lacks its makers' security fixes: h1 (1.1.5)."
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), want)
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), want)
}

func TestSuppliersLearnNothingOfOthersRunc(t *testing.T) {
	w := newWorld(t)
	w.nodes[0].RuncVersion, w.nodes[0].Supplier = "1.1.5", "other"
	wantAlerts(t, must(w.o.SupplierAlerts(t.Context(), "lab")))
}

func TestAHostThatAStrictNomadLacksIsToldSo(t *testing.T) {
	w := newWorld(t)
	w.nodes[0].Host = "another"
	w.o.src.TenantAlerts = func() []*joulev1.Alert { return []*joulev1.Alert{{Code: hostneeds.StrictIntroduction}} }
	hosts := must(w.o.Hosts(t.Context(), "lab", "", firstPage)).Hosts
	if c := hosts[0].Condition; c.Summary != hostneeds.RefusedByNomad || !strings.Contains(c.Detail, "client_introduction") {
		t.Errorf("the missing host: got %v", c)
	}
	if c := hosts[1].Condition; c.Summary != "waits for work" {
		t.Errorf("a host that Nomad knows: got %v", c)
	}
}
