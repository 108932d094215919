package pgrules

import (
	"slices"
	"testing"
)

func TestOnlyHeavyWritersArePaused(t *testing.T) {
	// A step gives the new WAL of each session in KiB, by its index. Session 0 can't be measured, and -1 has ended.
	for name, c := range map[string]struct {
		steps [][]int64
		want  []int64
	}{
		"a load beside small commits and a reader": {[][]int64{{0, 9000, 4, 0}}, []int64{1}},
		"it stays paused for long":                 {append([][]int64{{0, 9000, 4}}, slices.Repeat([][]int64{{0, 0, 4}}, 100)...), []int64{1}},
		"it has ended":                             {[][]int64{{0, 9000, 4}, {9000, -1, 4}}, nil},
		"two loads":                                {[][]int64{{0, 5000, 4, 3000}}, []int64{1, 3}},
		"equal writers":                            {slices.Repeat([][]int64{{0, 100, 100, 100}}, 20), []int64{1, 2, 3}},
		"a former load":                            {[][]int64{{0, 9000, 0}, {0, 0, 9000}, {0, 0, 9000}}, []int64{2}},
		"nothing can be measured":                  {[][]int64{{9000, 0, 0}}, []int64{1, 2}},
	} {
		var w Writers
		position, written := int64(MiB), make([]int64, 4)
		w.Observe(position, nil)
		for _, step := range c.steps {
			var sessions []Session
			for pid, kib := range step {
				position += max(kib, 0) << 10
				written[pid] += kib << 10
				if pid > 0 && kib >= 0 {
					sessions = append(sessions, Session{PID: int64(pid), Written: written[pid], Writing: true})
				}
			}
			w.Observe(position, sessions)
		}
		if got := w.Heavy(); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
