package overview

import (
	"context"
	"maps"
	"slices"

	"github.com/joulecloud/joule/internal/hostneeds"
)

// outdatedRuncAlert names the hosts whose runc lacks security fixes. supplier is "" for those of all suppliers.
func (o *Overview) outdatedRuncAlert(ctx context.Context, a *alerts, supplier string) {
	nodes := o.knownNodes(ctx)
	var outdated []string
	for _, host := range slices.Sorted(maps.Keys(nodes)) {
		version := hostneeds.OutdatedRunc(nodes[host].RuncVersion)
		if version != "" && (supplier == "" || nodes[host].Supplier == supplier) {
			outdated = append(outdated, host+" ("+version+")")
		}
	}
	if len(outdated) == 0 {
		return
	}
	a.add("hosts_runc_outdated", warning, about("capacity"),
		count(len(outdated), "host has", "hosts have")+" a runc that lacks its makers' security fixes: "+phrase(few(outdated))+".",
		"Upgrade the package on each host: it includes a current runc, and tasks keep running. `joule doctor` there says if anything else is needed.")
}
