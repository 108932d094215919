package overview

import (
	"fmt"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// gatewayProbeValid is for how long a gateway's probe counts. Gateways send one every 10 s.
const gatewayProbeValid = 40 * time.Second

func (o *Overview) nomadProbe() error {
	if o.src.NomadProbe == nil {
		return nil
	}
	return o.src.NomadProbe()
}

// nomadProbeAlert is for a failure that no known cause explains.
func (o *Overview) nomadProbeAlert(a *alerts) {
	if err := o.nomadProbe(); err != nil {
		a.add("nomad_probe_failed", critical, about("servers"), "No new task starts through "+o.src.Server+", because Nomad fails its probe: "+phrase(err.Error())+".",
			"Check that Nomad has a leader (`nomad server members`) and that its scheduler isn't paused (`nomad operator scheduler get-config`), then read its log.")
	}
}

const codeVolumesFail = "volumes_probe_failed"

func (o *Overview) volumesProbe() error {
	if o.src.VolumesProbe == nil {
		return nil
	}
	return o.src.VolumesProbe()
}

func (o *Overview) volumesProbeAlert(a *alerts) {
	if err := o.volumesProbe(); err != nil {
		a.add(codeVolumesFail, critical, about("servers"), "Volumes fail their probe on "+o.src.Server+": "+phrase(err.Error())+".",
			"Check the `volumes` block in its server.hcl, that the bucket has room, and that the key can write, read, list and delete there. Runs that wait for their files are billed.")
	}
}

// volumesLimitAlert comes before the limit is reached, because an upload is refused as soon as it doesn't fit.
func (o *Overview) volumesLimitAlert(a *alerts) {
	if o.src.VolumesUsage == nil {
		return
	}
	used, limit := o.src.VolumesUsage()
	if limit == nil || used < *limit-*limit/10 {
		return
	}
	severity := warning
	if used >= *limit-*limit/100 {
		severity = critical
	}
	a.add("volumes_near_limit", severity, about("servers"),
		fmt.Sprintf("Volumes use %.1f of the %.1f GiB that the bucket may hold. Beyond that, uploads and runs' saves are refused.", float64(used)/(1<<30), float64(*limit)/(1<<30)),
		"Ask customers to remove volumes, or raise `volumes.total_gib` in each server.hcl if the store has room.")
}

func (o *Overview) gatewayStatuses() []*joulev1.GatewayStatus {
	if o.src.GatewayStatuses == nil {
		return nil
	}
	return o.src.GatewayStatuses()
}

// gatewayProbeAlert returns what keeps requests from getting through a connected gateway, or nil.
func (o *Overview) gatewayProbeAlert(g *joulev1.GatewayStatus) *joulev1.Alert {
	const code = "gateway_probe_failed"
	target, subject := &joulev1.Target{Kind: "servers", Name: g.Name}, "Gateway "+phrase(g.Name)
	isRecent := func(unixMs int64) bool { return o.src.Now().Sub(time.UnixMilli(unixMs)) < gatewayProbeValid }
	probe := g.Probe
	switch {
	case g.State != GatewayConnected, probe == nil && isRecent(g.SinceUnixMs):
		return nil
	case probe == nil:
		return alert("gateway_unprobed", warning, target, subject+" doesn't probe its hosts, so nothing shows whether requests get through it.", "Upgrade it.")
	case !isRecent(probe.UnixMs):
		return alert(code, critical, target, subject+" is connected, but its probe has no recent result.", "Read `journalctl -u joule-gateway` on it, and restart it.")
	case probe.PortError != "":
		return alert(code, critical, target, subject+" doesn't answer on its port for users: "+phrase(probe.PortError)+".",
			"Check its machine's firewall, and read `journalctl -u joule-gateway` on it.")
	case probe.UnreachedHosts == 0:
		return nil
	}
	severity, effect := warning, "Other hosts take their requests."
	if probe.CutOffServices > 0 {
		severity, effect = critical, "No request through it reaches "+count(probe.CutOffServices, "service.", "services.")
	}
	if o.isFaultOfHosts(probe) {
		severity, effect = warning, effect+" It reaches other suppliers' hosts."
	}
	text := fmt.Sprintf("%s can't reach %s of %s (%s). %s", subject, number(probe.UnreachedHosts), count(probe.Hosts, "serving host", "serving hosts"), phrase(probe.HostError), effect)
	return alert(code, severity, target, text,
		"Hosts connect to it at "+phrase(g.Address)+": check that address (`advertise`) and its firewall. `joule doctor` on a host shows what it can't reach.")
}

// anyGatewayFailsProbe reports whether users can't get through a connected gateway, unless that is the fault of a few hosts.
func (o *Overview) anyGatewayFailsProbe() bool {
	return slices.ContainsFunc(o.gatewayStatuses(), func(g *joulev1.GatewayStatus) bool {
		return o.gatewayProbeAlert(g).GetSeverity() == critical
	})
}
