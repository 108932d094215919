package nomadguard

import (
	"errors"
	"io/fs"
	"slices"

	"go.etcd.io/bbolt"
)

// taskEvent has the fields of Nomad's event that matter here.
type taskEvent struct {
	Type, Message    string
	ExitCode, Signal int
}

// finishExitedRuns marks batch tasks as dead if they have exited. A client records a task's exit, destroys the task, and only
// then marks it as dead. If it is killed in between, the next client runs the task again, and the customer pays twice.
func finishExitedRuns(d dirs) error {
	state, err := openState(d.state)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the client's first start
	}
	if err != nil {
		return err
	}
	defer state.close()
	allocs, err := state.allocations()
	if err != nil {
		return err
	}
	for _, a := range allocs {
		if a.Job.Type != "batch" || len(a.tasks()) != 1 || !a.running { // in a larger group, tasks depend on each other
			continue
		}
		t := a.tasks()[0]
		err = errors.Join(err, state.db.Update(func(tx *bbolt.Tx) error {
			return finishIfExited(tx.Bucket(allocationsBucket).Bucket([]byte(a.ID)).Bucket(taskBucket(t.Name)), t.RestartPolicy.Attempts)
		}))
	}
	return err
}

// finishIfExited marks a task as dead if it has exited by itself, and Nomad wouldn't restart it.
func finishIfExited(b *bbolt.Bucket, restarts int) error {
	var state struct {
		Events []taskEvent
		Failed bool
	}
	if err := get(b, taskStateKey, &state); err != nil {
		return err
	}
	events := slices.DeleteFunc(state.Events, func(e taskEvent) bool {
		return !slices.Contains([]string{"Started", "Restart Signaled", "Killing", "Terminated", "Restarting"}, e.Type)
	})
	slices.Reverse(events)
	if len(events) == 0 || events[0].Type != "Terminated" {
		return nil
	}
	if len(events) > 1 && events[1].Type != "Started" { // Nomad keeps only ten events, so the start may be missing
		return nil
	}
	hasFailed := state.Failed || events[0] != taskEvent{Type: "Terminated"}
	if hasFailed && restarts > 0 {
		return nil
	}
	return markDead(b, hasFailed)
}
