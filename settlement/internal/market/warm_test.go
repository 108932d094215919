package market

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

func TestHostsWithTheModelArePreferred(t *testing.T) {
	group := func(namespace, source string) *groupState {
		task := &api.Task{Config: map[string]any{"mount": []any{map[string]any{"type": "model", "source": source}}}}
		return &groupState{job: nomad.JobID{Namespace: namespace}, group: &api.TaskGroup{Tasks: []*api.Task{task}}}
	}
	var w warmHosts
	now := time.Now()
	w.remember(group("acme", "hf://a/b"), []string{"warm"}, now)
	for _, tt := range []struct {
		name     string
		g        *groupState
		warmCost float64
		after    time.Duration
		want     string
	}{
		{"the same model", group("acme", "hf://a/b"), 110, time.Hour, "warm"},
		{"much more expensive", group("acme", "hf://a/b"), 150, time.Hour, "cold"},
		{"long ago", group("acme", "hf://a/b"), 110, 2 * warmFor, "cold"},
		{"another model", group("acme", "hf://a/c"), 110, time.Hour, "cold"},
		{"another customer", group("rival", "hf://a/b"), 110, time.Hour, "cold"},
	} {
		quotes := []*Quote{{Node: &nomad.Node{Host: "cold"}, Cost: 100}, {Node: &nomad.Node{Host: "warm"}, Cost: tt.warmCost}}
		w.prefer(tt.g, quotes, now.Add(tt.after))
		if got := quotes[0].Node.Host; got != tt.want {
			t.Errorf("%s: got %s", tt.name, got)
		}
	}
}
