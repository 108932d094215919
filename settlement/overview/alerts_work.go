package overview

import (
	"time"

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
)

// gatewaysReturnWithin is how long gateways may take to connect to a server that has just started.
const gatewaysReturnWithin = 15 * time.Second

// unreachableServices returns how many services users can't reach because no gateway is connected.
func (o *Overview) unreachableServices() int {
	if o.src.Services == nil || len(o.src.Gateways()) > 0 || o.src.Now().Sub(o.began) < gatewaysReturnWithin {
		return 0
	}
	services, _, _ := o.src.Services.Services()
	return len(services)
}

func (o *Overview) stall() nomadstate.Stall {
	if o.src.Stall == nil {
		return nomadstate.Stall{}
	}
	return o.src.Stall()
}

func (o *Overview) gatewayAlert(a *alerts) {
	if n := o.unreachableServices(); n > 0 {
		a.add("no_gateway", critical, about("servers"), "No gateway is connected to "+o.src.Server+", so users can't reach "+count(n, "service", "services")+".",
			"Start the gateway, or read in `journalctl -u joule-gateway` why it can't connect. docs/guides/operator/gateways.md shows how to set one up.")
	}
}

// stallAlerts adds what keeps customers' tasks from starting.
func (o *Overview) stallAlerts(a *alerts) {
	const code = "starts_stalled"
	stall := o.stall()
	if len(stall.Ignoring) > 0 {
		severity := warning
		if stall.Total {
			severity = critical
		}
		a.add(code, severity, about("capacity"), "Tasks don't start on "+count(len(stall.Ignoring), "host whose Nomad client ignores", "hosts whose Nomad clients ignore")+" them: "+phrase(few(stall.Ignoring))+".",
			"`joule doctor` on such a host shows the cause. The leader replaces the tasks of a client that Nomad can't reach after five minutes.")
	}
	if stall.Failure != "" {
		a.add(code, critical, about("capacity"), "The latest tasks of several customers have all failed to start, the last with: "+phrase(stall.Failure)+".",
			"`joule doctor` on a host shows what it can't reach.")
	}
	if stall.Refusal != "" {
		a.add(code, critical, about("capacity"), "Jobs wait, and no host takes work, for example "+phrase(stall.Refusal)+".",
			"`joule host list` shows each host's reason.")
	}
}
