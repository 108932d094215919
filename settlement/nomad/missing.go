package nomad

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/internal/runjudge"
)

// Missing explains to a customer why Nomad found no host for a job's groups; "" if nothing
// failed.
func Missing(failed map[string]*api.AllocationMetric) string {
	var out []string
	for _, group := range slices.Sorted(maps.Keys(failed)) {
		m := failed[group]
		if volumes := awaitedVolumes(m); volumes != "" {
			return runjudge.QueueReason(volumes)
		}
		if wasHeld(m) { // its run has had its turn since, or the queue knows more
			continue
		}
		if m.NodesEvaluated == 0 {
			out = append(out, "no host in the job's datacenters and node pool takes work")
			continue
		}
		for _, of := range [...]map[string]int{m.ConstraintFiltered, m.DimensionExhausted} {
			for _, why := range slices.Sorted(maps.Keys(of)) {
				out = append(out, fmt.Sprintf("%s %s", hosts(of[why]), describeExclusion(why)))
			}
		}
		if len(m.QuotaExhausted) > 0 {
			out = append(out, "the namespace's quota is used up: "+strings.Join(m.QuotaExhausted, ", "))
		}
	}
	return strings.Join(slices.Compact(out), "; ")
}

func wasHeld(m *api.AllocationMetric) bool {
	for why := range m.ConstraintFiltered {
		if strings.Contains(why, runjudge.HeldMark) {
			return true
		}
	}
	return false
}

// awaitedVolumes names the volumes for which a run is queued, or returns "".
func awaitedVolumes(m *api.AllocationMetric) string {
	for why := range m.ConstraintFiltered {
		if names, found := strings.CutPrefix(why, runjudge.QueuedTarget+" = "); found {
			return names
		}
	}
	return ""
}

// Nomad's reasons for ruling a host out, or their beginnings.
const (
	missingDrivers = "missing drivers"
	needsConsul    = "${attr.consul."
	needsVault     = "${attr.vault."
	hasPrice       = "${attr.driver.joule.price."
	hasCharge      = "${attr.driver.joule.charges."
)

// adviceFor says what helps a group that Nomad couldn't place. It returns "" if asking for less or paying more does.
func adviceFor(m *api.AllocationMetric) string {
	reasons := slices.Collect(maps.Keys(m.ConstraintFiltered))
	switch {
	case awaitedVolumes(m) != "":
		return "It starts when the runs ahead of it have ended: `joule runs` lists them."
	case m.NodesEvaluated == 0:
		return `Check the job's datacenters and node_pool: datacenters = ["*"] means any. If they are right, it starts as soon as a host there takes work.`
	case len(m.QuotaExhausted) > 0:
		return "Stop another job, or ask the operator for a larger quota."
	case slices.ContainsFunc(reasons, func(why string) bool { return strings.Contains(why, locatedMark) }):
		return "It waits for a host in its location. `joule market` shows each gateway's hosts; a higher --within allows farther ones."
	case len(m.DimensionExhausted) > 0, slices.ContainsFunc(reasons, isAboutPrice):
		return ""
	case slices.ContainsFunc(reasons, isAboutConsulOrVault):
		return `Joule has neither Consul nor Vault. Set provider = "nomad" in each service block, remove any vault block, and run the job again.`
	case slices.Equal(reasons, []string{missingDrivers}):
		return "It starts as soon as a host takes work again."
	}
	return "No host meets the job's requirements, at any price. Change them, or wait for such a host to join."
}

func isAboutPrice(why string) bool {
	return strings.Contains(why, cappedMark) || strings.Contains(why, shortlistMark) || strings.HasPrefix(why, hasPrice) || strings.HasPrefix(why, hasCharge)
}

func isAboutConsulOrVault(why string) bool {
	return strings.HasPrefix(why, needsConsul) || strings.HasPrefix(why, needsVault)
}

func hosts(n int) string {
	if n == 1 {
		return "1 host"
	}
	return fmt.Sprintf("%d hosts", n)
}

// describeExclusion translates Nomad's reason for ruling a host out.
func describeExclusion(why string) string {
	switch {
	case why == missingDrivers:
		return "can't take Joule's tasks now (joule host list says why)"
	case strings.Contains(why, locatedMark):
		return "outside the job's location (--near, --country), too expensive, or full"
	case strings.Contains(why, cappedMark):
		return "more expensive than the job's price cap (--max-hourly), or full"
	case strings.Contains(why, shortlistMark):
		return "not on the job's shortlist"
	case why == "missing devices":
		return "without such a GPU"
	case strings.HasPrefix(why, "devices"):
		return "whose GPUs are in use"
	case why == "missing network", strings.HasPrefix(why, "${attr.driver.joule.host_network}"), strings.HasPrefix(why, "${attr.plugins.cni."):
		return "without such a network"
	case strings.HasPrefix(why, "${attr.driver.joule.batch_init}"):
		return "whose joule is too old for files, standard input and time limits"
	case strings.HasPrefix(why, "${attr.driver.joule.stop_idle}"):
		return "whose joule is too old for --stop-idle"
	case strings.HasPrefix(why, "${attr.driver.joule.saves_out}"):
		return "whose joule is too old to save /out with a checkpoint"
	case strings.HasPrefix(why, "${attr.driver.joule.volumes}"), strings.HasPrefix(why, "${attr.driver.joule.input_fallback}"):
		return "whose joule is too old for volumes and caches"
	case strings.HasPrefix(why, "${attr.driver.joule.refuses_bucket}"):
		return "whose supplier hasn't allowed the private address of the region's bucket"
	case strings.HasPrefix(why, "${attr.driver.joule.apps}"):
		return "whose joule is too old for apps"
	case strings.HasPrefix(why, "${attr.driver.joule.serving}"):
		return "whose joule is too old for models, API keys and maps"
	case strings.HasPrefix(why, "${attr.driver.joule.strict_cap}"):
		return "whose joule is too old to keep a task within --max-hourly"
	case strings.HasPrefix(why, "${attr.driver.joule.guarded_downloads}"):
		return "whose joule is too old for artifacts"
	case strings.HasPrefix(why, confinement.Attribute), strings.HasPrefix(why, "${attr."+confinement.GuardAttribute+"}"):
		return "not yet protected for templates, artifacts, payloads and identity files"
	case strings.HasPrefix(why, needsConsul):
		return `without Consul, which a service needs unless it has provider = "nomad"`
	case strings.HasPrefix(why, needsVault):
		return "without Vault"
	case strings.HasPrefix(why, "${attr.driver.joule.cache_"):
		return "whose cache is too small for the image and models"
	case strings.HasPrefix(why, HostCUDA):
		return "without a driver for CUDA" + strings.TrimPrefix(why, HostCUDA+" version")
	case strings.HasPrefix(why, "${attr.driver.joule.disk_max_mib}"):
		return "on which a task may not use so much disk"
	case strings.HasPrefix(why, "${attr.driver.joule.supplier}"):
		return "of another supplier"
	case why == api.ConstraintDistinctHosts:
		return "with one of its tasks already (distinct_hosts)"
	case why == "memory":
		return "without so much free memory"
	case why == "cpu", why == "cores":
		return "without so much free CPU"
	case why == "disk":
		return "without so much free disk"
	case strings.HasPrefix(why, hasPrice):
		return "more expensive than --max-price"
	case strings.HasPrefix(why, hasCharge):
		name, _, _ := strings.Cut(strings.TrimPrefix(why, hasCharge), "}")
		return "with a price for " + name + ", which --max-price doesn't name"
	}
	return "ruled out by " + why
}
