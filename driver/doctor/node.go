package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	hostAttribute = "driver.joule.host"
	onlyJoule     = `drain the node, so that no task of another driver is left running; write client { options { "driver.allowlist" = "joule" } } into the agent's configuration, then restart the Nomad client`
	seeServers    = "check that this machine can reach the servers in the agent's client block, then restart the Nomad client"
)

// node holds the fields of Nomad's /v1/node/ID that the checks use.
type node struct {
	Status, SchedulingEligibility string
	DrainStrategy                 *struct{}
	Drivers                       map[string]struct {
		Detected, Healthy bool
		HealthDescription string
	}
	Attributes        map[string]string
	ReservedResources struct {
		CPU    struct{ ReservedCPUCores []int }
		Memory struct{ MemoryMB int64 }
	}
	NodeResources struct {
		Devices []struct{ Instances []deviceInstance }
	}
}

type deviceInstance struct {
	ID      string
	Healthy bool
}

// getNode fetches the agent's node from Nomad's servers, through the agent. On failure it
// adds a finding and returns nil.
func (e *examination) getNode(ctx context.Context, id string) *node {
	var n node
	switch status, err := e.getNomad(ctx, "/v1/node/"+id, &n); {
	case err == nil:
		return &n
	case status == http.StatusForbidden:
		e.warn("driver", "set NOMAD_TOKEN to a token with node:read", "can't be queried: %v", err)
		e.checkWithoutToken()
	case e.failRefusedNode(ctx):
	case status == http.StatusNotFound:
		e.fail("node", "restart the Nomad client", "Nomad doesn't know this node")
	default:
		e.fail("node", seeServers, "the client gets no answer from Nomad's servers: %v", err)
	}
	return nil
}

var allowlist = regexp.MustCompile(`(?m)^[^#/\n]*"driver\.(?:allow|white)list"\s*[=:]\s*"([^"]*)"`)

// checkWithoutToken marks the node's state as unknown because Nomad requires a token, and
// checks the allowed drivers in the agent's configuration files instead.
func (e *examination) checkWithoutToken() {
	e.report.Unknown = "Nomad needs a token to report whether it places tasks here"
	e.checkAllowlist()
}

func (e *examination) checkAllowlist() {
	dir := "/etc/nomad.d"
	if e.sys.exists(joinedNomadDir) {
		dir = joinedNomadDir
	}
	files, _ := filepath.Glob(e.sys.path(dir + "/*")) // sorted, as Nomad reads them
	files = slices.DeleteFunc(files, func(f string) bool { return filepath.Ext(f) != ".hcl" && filepath.Ext(f) != ".json" })
	allowed := ""
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return
		}
		if m := allowlist.FindSubmatch(text); m != nil {
			allowed = strings.TrimSpace(string(m[1]))
		}
	}
	if len(files) > 0 && allowed != "joule" {
		e.fail("other drivers", e.onlyJouleAdvice(), "jobs with drivers other than joule can run here, unpaid: driver.allowlist in %s is %q", dir, allowed)
	}
}

func (e *examination) onlyJouleAdvice() string {
	if e.sys.exists(joinedNomadDir) {
		return onlyJoule
	}
	return "to keep this client's jobs, run joule join from the package joule-host, which starts a second client. Otherwise " + onlyJoule
}

// checkScheduling says whether Nomad places tasks on the node.
func (e *examination) checkScheduling(n *node) bool {
	reopen := fmt.Sprintf("joule host drain %s --cancel  # when it should work again", cmp.Or(e.cfg.Host, "NAME"))
	switch {
	case n.Status == "initializing":
		e.fail("node", "try again in 30 seconds", "the client is still registering with Nomad")
	case n.Status != "" && n.Status != "ready":
		e.fail("node", seeServers, "Nomad has this node as %s, and places no task here", n.Status)
	case e.paused(): // a pause begins with a drain
	case n.DrainStrategy != nil:
		e.fail("node", reopen, "it is being drained: Nomad places no task here")
	case n.SchedulingEligibility == "ineligible":
		e.fail("node", reopen, "it is drained, or was made ineligible: Nomad places no task here")
	default:
		return true
	}
	return false
}

// checkOtherDrivers fails where a customer's job could run without a lease.
func (e *examination) checkOtherDrivers(n *node) {
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(n.Drivers)), func(name string) bool {
		return name == "joule" || !n.Drivers[name].Healthy
	})
	if len(others) > 0 {
		e.fail("other drivers", e.onlyJouleAdvice(), "jobs can run here unpaid, and outside Joule's isolation, with: %s", strings.Join(others, ", "))
	}
}

// checkOfferedGPUs compares the GPUs that Nomad hands out with those that hostd gives to tasks.
func (e *examination) checkOfferedGPUs(n *node) {
	if e.running == nil || e.running.GPU == nil {
		return
	}
	var offered []deviceInstance
	for _, group := range n.NodeResources.Devices {
		offered = append(offered, group.Instances...)
	}
	for _, d := range e.running.GPU.Devices {
		divided := d.MIG != nil && *d.MIG
		switch handsOut := slices.Contains(offered, deviceInstance{d.UUID, true}); {
		case handsOut && d.Withheld != "":
			e.warn(d.UUID, "add it to ignored_gpu_ids of Nomad's NVIDIA device plugin, then restart the Nomad client", "Nomad hands it out, and those tasks are refused: %s", d.Withheld)
		case !handsOut && d.Withheld == "" && !divided && !e.cfg.GPU.AllowDevices:
			e.warn(d.UUID, "run joule join, or set up the device plugin nomad-device-joule (docs/guides/supplier/gpus.md), or name the card in gpu.exclude", "Nomad doesn't hand it out, so it earns nothing")
		}
	}
}
