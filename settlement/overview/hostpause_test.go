package overview

import (
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestPausedHostsRaiseNoAlert(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	until := w.now.Add(time.Hour).In(time.FixedZone("", 7200))
	w.nodes[0].Pause, w.nodes[0].Fault = &nomad.Pause{}, "paused by its owner"
	w.nodes[1].Pause, w.nodes[1].Down, w.silent[2] = &nomad.Pause{Until: until}, true, 4*time.Minute
	wantLines(t, must(w.o.Hosts(ctx, "lab", "", firstPage)).Hosts, func(h *joulev1.HostSummary) string { return show(h.Condition) },
		"IDLE paused: its owner is using the machine", "IDLE paused until "+until.Format("15:04")+": it is switched off or offline")
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")))
	if h, f := must(w.o.JoinedHost(ctx, 1)), w.o.ledgerFigures(ctx); !h.HeldBack || h.TakesWork || f.SilentHosts != 0 {
		t.Errorf("got %v and %+v", h, f)
	}
	w.now = until.Add(wakeGrace)
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), "CRITICAL host_silent: h2 is offline and earns nothing: last seen 4 minutes ago.")
}
