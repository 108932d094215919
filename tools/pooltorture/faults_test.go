package pooltorture

import (
	"math/rand/v2"
	"reflect"
	"testing"
	"time"
)

// A seed gives the same faults each time; all kinds come, and none for longer than it may.
func TestPlansOfASeed(t *testing.T) {
	plans := func(seed uint64) (all []plan) {
		rng := rand.New(rand.NewPCG(seed, 0))
		for n := range 1000 {
			all = append(all, newPlan(rng, n+1))
		}
		return all
	}
	first := plans(7)
	if !reflect.DeepEqual(first, plans(7)) {
		t.Error("the same seed gives others the second time")
	}
	if reflect.DeepEqual(first, plans(8)) {
		t.Error("another seed gives the same")
	}
	seen := map[string]bool{}
	for _, p := range first {
		seen[p.kind.name] = true
		if p.span > p.kind.maxSpan || p.kind.maxSpan > 0 && p.span < 100*time.Millisecond {
			t.Errorf("%s for %v, want up to %v", p.kind.name, p.span, p.kind.maxSpan)
		}
	}
	if len(seen) != len(kinds) {
		t.Errorf("got %d kinds, want %d", len(seen), len(kinds))
	}
}
