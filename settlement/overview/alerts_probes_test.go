package overview

import (
	"errors"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
)

func TestANomadThatAnswersButSchedulesNothingIsAProblem(t *testing.T) {
	w := newWorld(t)
	w.o.src.NomadProbe = func() error { return errors.New("it takes no job") }
	wantAlerts(t, must(w.o.OperatorAlerts(t.Context())), "CRITICAL nomad_probe_failed: No new task starts through s1, because Nomad fails its probe: it takes no job.")
	if !w.o.Figures(t.Context()).NomadFailsProbe {
		t.Error("the metric doesn't show it")
	}
}

func TestAFailingBucketIsAProblem(t *testing.T) {
	w := newWorld(t)
	w.o.src.VolumesProbe = func() error { return errors.New("the key is refused") }
	wantAlerts(t, must(w.o.OperatorAlerts(t.Context())), "CRITICAL volumes_probe_failed: Volumes fail their probe on s1: the key is refused.")
	if got := severityOf(must(w.o.CustomerAlerts(t.Context(), "acme")), codeVolumesFail); got != "WARNING" {
		t.Errorf("the customer gets %q, want a warning", got)
	}
	if !w.o.Figures(t.Context()).VolumesFailProbe {
		t.Error("the metric doesn't show it")
	}
}

func TestABucketNearItsLimitIsAProblem(t *testing.T) {
	const gib = 1 << 30
	for _, tt := range []struct {
		used  uint64
		limit *uint64
		want  string
	}{
		{89 * gib, new(uint64(100 * gib)), "none"},
		{90 * gib, new(uint64(100 * gib)), "WARNING"},
		{99 * gib, new(uint64(100 * gib)), "CRITICAL"},
		{2 * gib, new(uint64(gib)), "CRITICAL"},
		{0, new(uint64(0)), "CRITICAL"},
		{99 * gib, nil, "none"},
	} {
		w := newWorld(t)
		w.o.src.VolumesUsage = func() (uint64, *uint64) { return tt.used, tt.limit }
		if got := severityOf(must(w.o.OperatorAlerts(t.Context())), "volumes_near_limit"); got != tt.want {
			t.Errorf("%d GiB: got %q, want %q", tt.used/gib, got, tt.want)
		}
	}
}

func TestGatewaysProbes(t *testing.T) {
	w := newWorld(t)
	w.now = w.now.Add(time.Hour)
	w.services, w.gateways = []*services.Service{{}}, []Gateway{{Name: "g0"}}
	now, old := w.now.UnixMilli(), w.now.Add(-gatewayProbeValid).UnixMilli()
	type probe = joulev1.GatewayProbe
	for _, tt := range []struct {
		state string
		since int64
		probe *probe
		want  []string
	}{
		{GatewayConnected, old, &probe{UnixMs: now, Hosts: 2}, nil},
		{GatewayConnected, now, nil, nil},
		{GatewayConnected, old, nil, []string{"WARNING gateway_unprobed: Gateway g1 doesn't probe its hosts, so nothing shows whether requests get through it."}},
		{GatewayConnected, old, &probe{UnixMs: old}, []string{"CRITICAL gateway_probe_failed: Gateway g1 is connected, but its probe has no recent result."}},
		{GatewayConnected, old, &probe{UnixMs: now, PortError: "refused"}, []string{"CRITICAL gateway_probe_failed: Gateway g1 doesn't answer on its port for users: refused."}},
		{GatewayConnected, old, &probe{UnixMs: now, Hosts: 2, UnreachedHosts: 1, HostError: "h1: gone"},
			[]string{"WARNING gateway_probe_failed: Gateway g1 can't reach 1 of 2 serving hosts (h1: gone). Other hosts take their requests."}},
		{GatewayConnected, old, &probe{UnixMs: now, Hosts: 2, UnreachedHosts: 2, HostError: "h1: gone", CutOffServices: 1},
			[]string{"CRITICAL gateway_probe_failed: Gateway g1 can't reach 2 of 2 serving hosts (h1: gone). No request through it reaches 1 service."}},
		{GatewayUnreachable, now, &probe{UnixMs: now}, []string{"WARNING gateway_unreachable: Gateway g1 isn't connected to s1."}},
		{GatewayUnreachable, old, &probe{UnixMs: old}, []string{"CRITICAL gateway_unreachable: Gateway g1 isn't connected to s1."}},
	} {
		w.o.src.GatewayStatuses = func() []*joulev1.GatewayStatus {
			return []*joulev1.GatewayStatus{{Name: "g1", Address: "g1:443", State: tt.state, SinceUnixMs: tt.since, Probe: tt.probe}}
		}
		wantAlerts(t, must(w.o.OperatorAlerts(t.Context())), tt.want...)
	}
}

func TestHostsThatAreOnlineButTakeNoWork(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.nodes[0].Open, w.nodes[0].Fault = false, "hostd isn't running"
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "WARNING hosts_faulty: 1 host is online but takes no new work: h1 (hostd isn't running).")
	w.nodes = w.nodes[:1]
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "CRITICAL no_host_takes_work: No host takes new work: 1 is unreachable for Nomad, 1 has a fault.")
	if got := w.o.Resting(ctx); got["h1"] != "hostd isn't running" || got["h2"] != "Nomad can't reach it" {
		t.Errorf("the list of hosts gets %q", got)
	}
	w.do(&ledger.RetireHost{Host: "h1"}, &ledger.RetireHost{Host: "h2"})
	w.enroll("h3", "lab", 0)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "CRITICAL no_host_takes_work: No host takes new work: 1 has no prices.")
}

func TestAHostThatFailsStartsIsNamedWithTheCause(t *testing.T) {
	w := newWorld(t)
	w.o.src.Stall = func() nomadstate.Stall { return nomadstate.Stall{Broken: map[string]string{"h1": "no\nbridge"}} }
	wantAlerts(t, must(w.o.OperatorAlerts(t.Context())), "WARNING host_cant_start: h1 fails to start tasks: no bridge.")
}

func TestACustomerLearnsWhyItsJobWasStopped(t *testing.T) {
	w := newWorld(t)
	w.o.src.CardKillers = func(namespace string) []nomadstate.CardKiller {
		return []nomadstate.CardKiller{{Job: nomad.JobID{Namespace: namespace, ID: "llm"}, Why: "GPUs crashed"}}
	}
	wantAlerts(t, must(w.o.CustomerAlerts(t.Context(), "acme")), "WARNING job_crashes_gpus: llm was stopped: GPUs crashed.")
}
