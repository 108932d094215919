package nomad

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestAdviceFitsTheCause(t *testing.T) {
	filtered := func(why string) *api.AllocationMetric {
		return &api.AllocationMetric{NodesEvaluated: 2, ConstraintFiltered: map[string]int{why: 2}}
	}
	partlyFull := filtered("missing devices")
	partlyFull.DimensionExhausted = map[string]int{"memory": 1}
	for _, c := range []struct {
		metric *api.AllocationMetric
		want   string // "": ask for less, or pay more
	}{
		{&api.AllocationMetric{}, "datacenters and node_pool"},
		{filtered("${attr.consul.version} semver >= 1.7.0"), `provider = "nomad"`},
		{filtered("${attr.kernel.name} = windows"), "at any price"},
		{filtered("missing drivers"), "takes work again"},
		{filtered("${attr.driver.joule.price.cpu} <= 5"), ""},
		{partlyFull, ""},
	} {
		if got := adviceFor(c.metric); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.metric.ConstraintFiltered, got, c.want)
		}
	}
}

func TestAHostWithoutStopIdleIsNamed(t *testing.T) {
	metric := &api.AllocationMetric{NodesEvaluated: 2, ConstraintFiltered: map[string]int{"${attr.driver.joule.stop_idle} >= 1": 2}}
	if got := Missing(map[string]*api.AllocationMetric{"run": metric}); got != "2 hosts whose joule is too old for --stop-idle" {
		t.Errorf("got %q", got)
	}
}
