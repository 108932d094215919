package overview

import (
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The states of a GatewayStatus.
const (
	GatewayConnected   = "connected"
	GatewayUnreachable = "unreachable"
	GatewayInvited     = "invited"
)

// lostGatewayAlerts adds the gateways that are unreachable or fail their probes. It returns a summary if there are several gateways.
func (o *Overview) lostGatewayAlerts(a *alerts) (summary string) {
	inState := map[string]int{}
	for _, g := range o.gatewayStatuses() {
		inState[g.State]++
		if failed := o.gatewayProbeAlert(g); failed != nil {
			a.list = append(a.list, failed)
		}
		if g.State == GatewayUnreachable && o.src.Now().Sub(o.began) >= gatewaysReturnWithin {
			advice := "Take its address out of DNS, and read `journalctl -u joule-gateway` on it."
			if g.Address == "" { // this server hasn't seen it
				advice = "If it never joined, `joule gateway invite` makes another token. Otherwise take its address out of DNS, and check its machine."
			}
			severity := warning
			if g.Address != "" && o.src.Now().Sub(time.UnixMilli(g.SinceUnixMs)) >= gatewayProbeValid && o.serviceCount() > 0 {
				severity = critical // users who come to it may get no answer
			}
			a.add("gateway_unreachable", severity, &joulev1.Target{Kind: "servers", Name: g.Name}, "Gateway "+phrase(g.Name)+" isn't connected to "+o.src.Server+".",
				advice+" `joule gateway remove` removes it permanently.")
		}
	}
	all := inState[GatewayConnected] + inState[GatewayUnreachable]
	if all < 2 {
		return ""
	}
	return fmt.Sprintf("%d of %d gateways connected.", inState[GatewayConnected], all)
}
