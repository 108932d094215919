package nomadguard

import (
	"time"

	"go.etcd.io/bbolt"
)

// repeatedIndex marks an allocation whose stop hasn't arrived again yet. It is below every real index, so the client fetches the allocation.
const repeatedIndex = 1

// repeatStop lets the next client learn of an allocation's stop again. A client doesn't set up an allocation that it restores
// as stopped. It would never remove the network, a poststop task wouldn't get that network, and Nomad 1.6 would fail that task.
func repeatStop(b *bbolt.Bucket, a *allocation) error {
	isStopping := a.DesiredStatus == "stop" || a.DesiredStatus == "evict" || a.AllocModifyIndex == repeatedIndex
	if !isStopping {
		return nil
	}
	for _, t := range a.tasks() {
		if t.isPoststop() {
			continue
		}
		if err := finishUnlessRunning(b, t.Name); err != nil {
			return err
		}
	}
	return edit(b, allocKey, func(record map[string]any) {
		alloc := fieldsOf(record["Alloc"])
		alloc["DesiredStatus"] = "run"
		alloc["AllocModifyIndex"] = repeatedIndex
		delayRestarts(fieldsOf(alloc["Job"]))
	})
}

// finishUnlessRunning marks a task as dead unless it has a process, so that the next client doesn't start it.
func finishUnlessRunning(alloc *bbolt.Bucket, name string) error {
	b, err := alloc.CreateBucketIfNotExists(taskBucket(name))
	if err != nil {
		return err
	}
	var state taskState
	if err := get(b, taskStateKey, &state); err != nil {
		return err
	}
	if state.State == "dead" || state.hasProcess() {
		return nil
	}
	return markDead(b, state.Failed)
}

// delayRestarts keeps a task that exits before the stop arrives from failing or starting again.
func delayRestarts(job map[string]any) {
	for _, group := range listOf(job["TaskGroups"]) {
		for _, task := range listOf(fieldsOf(group)["Tasks"]) {
			if fieldsOf(fieldsOf(task)["Lifecycle"])["Hook"] != poststopHook {
				fieldsOf(task)["RestartPolicy"] = map[string]any{"Attempts": 1, "Delay": time.Hour, "Interval": time.Hour, "Mode": "delay"}
			}
		}
	}
}

// fieldsOf returns a decoded object, or an empty one for any other value.
func fieldsOf(value any) map[string]any {
	if fields, ok := value.(map[string]any); ok {
		return fields
	}
	return map[string]any{}
}

func listOf(value any) []any {
	list, _ := value.([]any)
	return list
}
