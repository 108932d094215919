package nomad

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/hashicorp/nomad/api"
)

// slotsMax is the most slots that a job may ask for.
const slotsMax = 256

// readPool reads how many of the group's tasks are to run at the same time.
func (t *Task) readPool(config map[string]any, alloc *api.Allocation) error {
	block, err := singleBlock(config["pool"])
	if err != nil {
		return fmt.Errorf("pool: %w", err)
	}
	if block == nil {
		return nil
	}
	if onEveryNode(alloc.Job) {
		return fmt.Errorf(`pool: a job of type %q has no count that a pool could follow: write type = "service" or "batch", with constraint { distinct_hosts = true }`, *alloc.Job.Type)
	}
	active, ok := wholeNumber(block["active"])
	if !ok || active < 1 || active > slotsMax {
		return fmt.Errorf("pool.active: must be a number from 1 to %d, got %v", slotsMax, block["active"])
	}
	t.Slots = uint16(active)
	for _, g := range alloc.Job.TaskGroups {
		if g.Name == nil || *g.Name != alloc.TaskGroup {
			continue
		}
		if g.Count != nil {
			t.Count = *g.Count
		}
		if block["standby"] == "running" {
			if err := checkRunningStandbys(g, t.Count, int(active)); err != nil {
				return err
			}
		}
		if err := t.checkGPUStandbys(config, g, alloc.Name); err != nil {
			return err
		}
		for _, other := range g.Tasks {
			if other.Name != t.Name && other.Config["pool"] != nil {
				return fmt.Errorf("pool: one task of a group can have one, %q has one, too", other.Name)
			}
		}
	}
	return nil
}

// runningStandbysMax is how many running standbys a pool may have for each slot. They work at the
// standby price, so without a bound nobody would pay for slots.
const runningStandbysMax = 2

func checkRunningStandbys(g *api.TaskGroup, count, active int) error {
	if g.Scaling != nil {
		return errors.New(`pool.standby: a pool with "running" standbys has a fixed size: leave out the group's scaling block`)
	}
	if most := active * (1 + runningStandbysMax); count > most {
		return fmt.Errorf(`pool.standby: each slot may have %d "running" standbys: count must be at most %d, got %d`, runningStandbysMax, most, count)
	}
	return nil
}

// checkGPUStandbys bounds the cards that a pool of a fixed size holds at the standby price, which may be 0 (rule S8).
// A job that Nomad has already keeps its allocations below the bound. allocName is "" for a submitted job.
func (t *Task) checkGPUStandbys(config map[string]any, g *api.TaskGroup, allocName string) error {
	most := 2*int(t.Slots) + 1
	if len(t.Devices) == 0 || t.Count <= most || allocName != "" && allocIndex(allocName) < most {
		return nil
	}
	serves, err := serviceOf(g, &api.Task{Config: config})
	if err != nil || serves != nil && serves.Scaling != nil { // package capacity gives such a pool enough slots
		return err
	}
	return fmt.Errorf("pool.active: a pool with GPUs may have one standby more than it has slots: count must be at most %d, got %d", most, t.Count)
}

// onEveryNode says whether a job is of type system or sysbatch. Such a job must never be scaled:
// from 1.9.7 on, a scaling event without a count for it ends Nomad's leader.
func onEveryNode(j *api.Job) bool {
	kind := valueOr(j.Type, "")
	return kind == api.JobTypeSystem || kind == api.JobTypeSysbatch
}

// wholeNumber reads a number as people write it in a job, in quotes or without.
func wholeNumber(v any) (int64, bool) {
	switch v := v.(type) {
	case float64:
		return int64(v), v == float64(int64(v))
	case int:
		return int64(v), true
	case int64:
		return v, true
	case json.Number:
		n, err := v.Int64()
		return n, err == nil
	case string:
		n, err := strconv.ParseInt(v, 10, 64)
		return n, err == nil
	}
	return 0, false
}

// PoolNote returns a warning for the customer if the pool has no standby, else "".
func (t *Task) PoolNote() string {
	if t.Slots == 0 || t.Scaled || t.Count > int(t.Slots) {
		return ""
	}
	return fmt.Sprintf("pool.active is %d and the group's count is %d: there is no standby, and nothing takes over when a host dies; set count to %d or more",
		t.Slots, t.Count, t.Slots+1)
}
