package raftstore

import (
	"testing"
	"time"
)

func TestWriteTimer(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		name    string
		done    []time.Duration // writes that have ended, one right after the other
		waiting time.Duration   // of the write in progress; 0: there is none
		want    time.Duration
	}{
		{name: "idle"},
		{name: "a quick write", waiting: 20 * ms},
		{name: "a hung write", done: []time.Duration{ms}, waiting: 4000 * ms, want: 4000 * ms},
		{name: "slow writes add up", done: []time.Duration{ms, 1500 * ms, 1200 * ms}, waiting: 1100 * ms, want: 3800 * ms},
		{name: "a quick write ends the run", done: []time.Duration{9000 * ms, ms}, waiting: 1100 * ms, want: 1100 * ms},
		{name: "the disk has answered", done: []time.Duration{9000 * ms}},
		{name: "the next write may be quick", done: []time.Duration{9000 * ms}, waiting: ms},
	} {
		var timer writeTimer
		now := time.Unix(1, 0)
		for _, d := range tt.done {
			timer.begin(now)
			now = now.Add(d)
			timer.end(now)
		}
		if tt.waiting > 0 {
			timer.begin(now)
		}
		if got := timer.stalled(now.Add(tt.waiting)); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
