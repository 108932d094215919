package overview

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// readyNode returns a host's node with room for a small task.
func readyNode(host string) nomad.Node {
	return *nomad.NodeOf(&api.NodeListStub{
		ID: host, Status: api.NodeStatusReady, SchedulingEligibility: api.NodeSchedulingEligible,
		Drivers:       map[string]*api.DriverInfo{"joule": {Healthy: true, Attributes: map[string]string{nomad.HostAttribute: host}}},
		NodeResources: &api.NodeResources{Cpu: api.NodeCpuResources{CpuShares: 4000, TotalCpuCores: 2}, Memory: api.NodeMemoryResources{MemoryMB: 1024}},
	}, nil)
}

func TestEstimateSeesAHostThatHasJustJoined(t *testing.T) {
	w := newWorld(t)
	w.o.timing.fresh = time.Hour
	w.enroll("expensive", "lab", 200*cent)
	w.nodes = []nomad.Node{readyNode("h1")}
	if _, err := w.o.askNodes()(t.Context()); err != nil { // as a page or an alert does
		t.Fatal(err)
	}
	w.nodes = append(w.nodes, readyNode("expensive"))

	estimate, err := w.o.Estimate(t.Context(), []*nomad.Need{sampleTask(1, 64, "")})
	if err != nil {
		t.Fatal(err)
	}
	if got := estimate.Groups[0]; got.Hosts != 2 || got.MaxHourlyNusd < int64(200*cent) {
		t.Errorf("got %d hosts and a cap of %d nUSD an hour, want both hosts within the cap", got.Hosts, got.MaxHourlyNusd)
	}
}
