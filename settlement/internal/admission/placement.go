package admission

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"github.com/hashicorp/nomad/api"
)

// namesMax bounds the names that a warning lists.
const namesMax = 10

// NodePoolOf returns the node pool in which a job runs.
func NodePoolOf(job *api.Job) string { return cmp.Or(value(job.NodePool), api.NodePoolDefault) }

// PlacementWarning says why a job would wait, if no host is in its node pool and datacenters; otherwise it returns "".
// That is no reason to refuse the job, since such a host may join later. datacenters has those of the hosts, by node pool.
func PlacementWarning(job *api.Job, datacenters map[string][]string) string {
	if len(datacenters) == 0 {
		return "no host has joined yet, so the job waits until one does"
	}
	pool := NodePoolOf(job)
	var known []string
	for name, inPool := range datacenters {
		if pool == name || pool == api.NodePoolAll {
			known = append(known, inPool...)
		}
	}
	if len(known) == 0 {
		return fmt.Sprintf(`node_pool: no host is in %.64q, so the job waits until one joins it. Set node_pool = "all" to use any host`, pool)
	}
	if len(job.Datacenters) == 0 {
		return ""
	}
	slices.Sort(known)
	known = slices.Compact(known)
	for _, pattern := range job.Datacenters {
		for _, datacenter := range known {
			if matches, _ := path.Match(pattern, datacenter); matches || pattern == "*" {
				return ""
			}
		}
	}
	return fmt.Sprintf(`datacenters: no host is in %.64q, so the job waits until one joins there. The hosts are in %.64q, and datacenters = ["*"] means any`,
		job.Datacenters[:min(len(job.Datacenters), namesMax)], known[:min(len(known), namesMax)])
}
