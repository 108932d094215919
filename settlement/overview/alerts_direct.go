package overview

import (
	"context"
	"maps"
	"slices"
)

// directHostsAlert names the hosts that keep the operator from closing Nomad's RPC port.
func (o *Overview) directHostsAlert(ctx context.Context, a *alerts) {
	nodes := o.knownNodes(ctx)
	var direct []string
	for _, host := range slices.Sorted(maps.Keys(nodes)) {
		if nodes[host].Direct {
			direct = append(direct, host)
		}
	}
	if len(direct) == 0 {
		return
	}
	a.add("hosts_direct", warning, about("capacity"),
		count(len(direct), "host connects", "hosts connect")+" to Nomad directly, with access to other hosts' jobs: "+phrase(few(direct))+".",
		"Ask their suppliers to upgrade and run `joule join` again, which keeps tasks running. Then close Nomad's RPC port: see docs/guides/operator/nomad.md.")
}
