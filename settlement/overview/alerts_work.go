package overview

import (
	"time"

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
)

// gatewaysReturnWithin is how long gateways may take to connect to a server that has just started.
const gatewaysReturnWithin = 15 * time.Second

// unreachableServices returns how many services users can't reach because no gateway is connected.
func (o *Overview) unreachableServices() int {
	if len(o.src.Gateways()) > 0 || o.src.Now().Sub(o.began) < gatewaysReturnWithin {
		return 0
	}
	return o.serviceCount()
}

func (o *Overview) serviceCount() int {
	if o.src.Services == nil {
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

// takesNoWork reports whether no host takes work, and some that are online would if nothing were wrong.
func (f *fleet) takesNoWork() bool {
	available := f.states[hostWorks] + f.states[hostReady] + f.states[hostUnheard]
	hindered := f.states[hostUnhealthy] + f.states[hostNotInNomad] + f.states[hostQuarantined] + f.states[hostStakeShort] + f.states[hostNoOffer]
	return available == 0 && hindered > 0
}

// fleetAlert adds the hosts that are online, but on which Nomad can't start a task.
func fleetAlert(a *alerts, all *fleet, faulty []string) {
	const advice = "`joule host list` shows each host's reason, and `joule doctor` on a host says what to do."
	if all.takesNoWork() {
		a.add("no_host_takes_work", critical, about("capacity"), "No host takes new work: "+all.condition().Summary+".", advice)
	} else if len(faulty) > 0 {
		a.add("hosts_faulty", warning, about("capacity"), count(len(faulty), "host is online but takes", "hosts are online but take")+" no new work: "+few(faulty)+".", advice)
	}
}

// stallAlerts adds what keeps customers' tasks from starting.
func (o *Overview) stallAlerts(a *alerts) {
	const code = "starts_stalled"
	stall := o.stall()
	brokenHostAlerts(a, stall.Broken)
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
