package nomadguard

import (
	"slices"
	"time"

	"go.etcd.io/bbolt"
)

// taskEvent has the fields of Nomad's event that matter here.
type taskEvent struct {
	Type, Message    string
	ExitCode, Signal int
}

// taskState has the fields of Nomad's record that matter here.
type taskState struct {
	State      string
	Failed     bool
	FinishedAt time.Time
	Events     []taskEvent
}

// shutdownDelayEvent comes when a task that is to stop runs on for its shutdown_delay. Its state is "pending" then.
const shutdownDelayEvent = "Waiting for shutdown delay"

// lifeEvents returns the events of the task's starts and ends, newest first.
func (s *taskState) lifeEvents() (events []taskEvent) {
	for _, e := range slices.Backward(s.Events) {
		if slices.Contains([]string{"Started", "Restart Signaled", "Killing", shutdownDelayEvent, "Terminated", "Restarting"}, e.Type) {
			events = append(events, e)
		}
	}
	return events
}

// hasProcess reports whether the client has started the task, and hasn't seen its exit.
func (s *taskState) hasProcess() bool {
	events := s.lifeEvents()
	if len(events) == 0 { // Nomad keeps only ten events
		return s.State == "running"
	}
	return events[0].Type == shutdownDelayEvent || s.State == "running" && events[0].Type != "Terminated"
}

const poststopHook = "poststop"

func (t *task) isPoststop() bool { return t.Lifecycle != nil && t.Lifecycle.Hook == poststopHook }

// runsToItsEnd reports whether Nomad takes a task's exit with code 0 for a success, and not for a reason to restart it.
func (t *task) runsToItsEnd(jobType string) bool {
	if t.Lifecycle != nil {
		return !t.Lifecycle.Sidecar || t.isPoststop()
	}
	return jobType == "batch" || jobType == "sysbatch"
}

// finishIfExited marks a task as dead if it has exited by itself, and Nomad wouldn't restart it. A client records a task's
// exit, destroys the task, and only then marks it as dead. If it is killed in between, the next client runs the task again.
func finishIfExited(b *bbolt.Bucket, t *task, jobType string) error {
	var state taskState
	if err := get(b, taskStateKey, &state); err != nil {
		return err
	}
	events := state.lifeEvents()
	if state.State != "running" || len(events) == 0 || events[0].Type != "Terminated" {
		return nil
	}
	if len(events) > 1 && events[1].Type != "Started" { // Nomad keeps only ten events, so the start may be missing
		return nil
	}
	hasFailed := state.Failed || events[0] != taskEvent{Type: "Terminated"} || !t.runsToItsEnd(jobType)
	if hasFailed && t.RestartPolicy.Attempts > 0 {
		return nil
	}
	return markDead(b, hasFailed)
}
