package overview

import (
	"context"
	"maps"
	"slices"
)

// unguardedHostsAlert names the hosts whose Nomad client a job could use to reach the machine's files.
// supplier is "" for those of all suppliers.
func (o *Overview) unguardedHostsAlert(ctx context.Context, a *alerts, supplier string) {
	nodes := o.knownNodes(ctx)
	var unguarded []string
	for _, host := range slices.Sorted(maps.Keys(nodes)) {
		if nodes[host].Unguarded && (supplier == "" || nodes[host].Supplier == supplier) {
			unguarded = append(unguarded, host)
		}
	}
	if len(unguarded) == 0 {
		return
	}
	a.add("hosts_unprotected", warning, about("capacity"),
		count(len(unguarded), "host isn't", "hosts aren't")+" protected from jobs: "+phrase(few(unguarded))+". Such hosts get no new jobs with templates, and serve no files but logs.",
		"Upgrade the package on each host, which keeps tasks running. `joule doctor` there says if anything else is needed.")
}
