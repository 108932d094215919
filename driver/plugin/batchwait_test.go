package plugin

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
)

// Of three tasks, only the one that waits for `joule run` and gets no exec has the event.
func TestWaitForRunIsAnEvent(t *testing.T) {
	r := newRig(t)
	events := r.d.events.Listen(t.Context())
	start := func(batchConfig string) string {
		cfg := task(t, TaskConfig{Command: "/bin/sleep", Args: []string{"60"}})
		cfg.Env = map[string]string{batchinit.ConfigVariable: batchConfig}
		if _, err := r.StartTask(cfg); err != nil {
			t.Fatal(err)
		}
		return cfg.Id
	}
	start(`{"time_limit_ns": 1000000000000}`)
	reached := start(`{"await_start": true}`)
	_, _ = r.d.ExecTask(reached, []string{"/bin/true"}, time.Second) // it fails, since the fake has no containers
	waiting := start(`{"await_start": true}`)
	for {
		if ev := within(t, time.Minute, events, "task event"); ev.Message == batchWaitNotice {
			if ev.TaskId != waiting {
				t.Errorf("got the event for %s, want it for %s", ev.TaskId, waiting)
			}
			return
		}
	}
}
