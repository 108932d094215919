package overview

import (
	"context"
	"maps"
	"slices"
)

// faultyGPUAlert names the hosts with a dead or doubtful card. supplier is "" for those of all suppliers.
func (o *Overview) faultyGPUAlert(ctx context.Context, a *alerts, supplier string) {
	nodes := o.knownNodes(ctx)
	var hosts []string
	for _, host := range slices.Sorted(maps.Keys(nodes)) {
		if nodes[host].GPUFault != "" && (supplier == "" || nodes[host].Supplier == supplier) {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 {
		return
	}
	a.add("hosts_gpu_faulty", warning, about("capacity"),
		count(len(hosts), "host has", "hosts have")+" a faulty GPU: "+phrase(few(hosts))+". "+phrase(hosts[0]+" says: "+nodes[hosts[0]].GPUFault)+".",
		"Such a card gets no new task. `joule doctor` on its host says what to do.")
}
