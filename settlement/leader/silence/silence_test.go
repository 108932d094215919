package silence

import (
	"context"
	"slices"
	"testing"
	"time"
)

// Rule T3: one silent host is judged however few there are, two of few are not.
func TestTooMany(t *testing.T) {
	for _, tt := range []struct {
		silent, hosts int
		want          bool
	}{{0, 0, false}, {1, 1, false}, {1, 2, false}, {1, 4, false}, {2, 4, true}, {2, 9, true}, {2, 10, false}, {20, 100, false}, {21, 100, true}} {
		if got := TooMany(tt.silent, tt.hosts, 200_000); got != tt.want {
			t.Errorf("%d of %d hosts silent, 20 %% allowed: got %v, want %v", tt.silent, tt.hosts, got, tt.want)
		}
	}
}

type answers struct {
	ages   [][]time.Duration
	voters int
}

func (a answers) Heard(context.Context, []uint32) ([][]time.Duration, int) { return a.ages, a.voters }

// A host is silent to all for as long as the server that heard it last says; a
// minority's word is none.
func TestToAll(t *testing.T) {
	one, two := []time.Duration{5, 9}, []time.Duration{7, 1}
	for _, tt := range []struct {
		answers
		want []time.Duration
	}{
		{answers{[][]time.Duration{one, two}, 3}, []time.Duration{5, 1}},
		{answers{[][]time.Duration{one}, 1}, []time.Duration{5, 9}},
		{answers{[][]time.Duration{one}, 2}, nil},
		{answers{[][]time.Duration{one, two}, 4}, nil},
		{answers{nil, 0}, nil},
	} {
		for i := range tt.ages {
			tt.ages[i] = slices.Clone(tt.ages[i])
		}
		got, ok := AcrossServers(t.Context(), tt.answers, []uint32{1, 2})
		if ok != (tt.want != nil) || !slices.Equal(got, tt.want) {
			t.Errorf("%v: got %v, %v, want %v", tt.answers, got, ok, tt.want)
		}
	}
}

// Hosts that fell silent together stay so marked while others come back, until they
// are heard themselves; one that falls silent later is alone.
func TestWatch(t *testing.T) {
	w := NewWatch(200_000)
	ages := map[uint32]time.Duration{}
	for id := range uint32(10) {
		ages[id] = 0
	}
	look := func(silent map[uint32]time.Duration, want ...uint32) {
		t.Helper()
		for id := range ages {
			ages[id] = silent[id]
		}
		w.Observe(ages)
		var got []uint32
		for id := range uint32(10) {
			if w.InMassFailure(id) {
				got = append(got, id)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("silent %v: got %v together, want %v", silent, got, want)
		}
	}
	look(map[uint32]time.Duration{1: Quiet, 2: Quiet})
	look(map[uint32]time.Duration{1: time.Minute, 2: time.Minute, 3: Quiet}) // the first two are old news
	look(map[uint32]time.Duration{1: time.Minute, 4: Quiet, 5: Quiet + time.Second, 6: Quiet + 2*time.Second}, 4, 5, 6)
	look(map[uint32]time.Duration{4: time.Hour, 7: Quiet}, 4)
	look(map[uint32]time.Duration{})
}
