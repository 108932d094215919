package admission

import (
	"strings"

	"github.com/hashicorp/nomad/api"
)

// Upper bounds of a job's numbers, so that their sums and products can't overflow.
const (
	countMax  = 100_000
	amountMax = 1 << 26 // MHz, MiB or devices
)

// UnpaidMiB is how much of an allocation's memory may be reserved for tasks that don't run.
const UnpaidMiB = 1024

// MHzPerCore converts between Nomad's two units of CPU, for quotas.
const MHzPerCore = 2500

// Room is what tasks reserve on hosts.
type Room struct {
	Tasks, MHz, MemoryMiB, GPUs int64
}

// Plus returns the sum.
func (r Room) Plus(o Room) Room {
	return Room{r.Tasks + o.Tasks, r.MHz + o.MHz, r.MemoryMiB + o.MemoryMiB, r.GPUs + o.GPUs}
}

// Within reports whether no part of r is larger than in o.
func (r Room) Within(o Room) bool {
	return r.Tasks <= o.Tasks && r.MHz <= o.MHz && r.MemoryMiB <= o.MemoryMiB && r.GPUs <= o.GPUs
}

// Covers reports whether tasks that pay for r pay enough for an allocation that reserves reserved.
func (r Room) Covers(reserved Room) bool {
	return r.Tasks > 0 && r.GPUs >= reserved.GPUs && r.MemoryMiB+UnpaidMiB >= reserved.MemoryMiB
}

// Group adds up the tasks of one allocation as Nomad's scheduler does.
type Group struct {
	running, before, after Room
}

// Add adds a task. lifecycle is nil for a main task.
func (g *Group) Add(task Room, lifecycle *api.TaskLifecycle) {
	switch {
	case lifecycle == nil || lifecycle.Sidecar:
		g.running = g.running.Plus(task)
	case lifecycle.Hook == api.TaskLifecycleHookPrestart:
		g.before = g.before.Plus(task)
	default:
		g.after = g.after.Plus(task)
	}
}

// Reserved returns what the allocation holds from its start to its end. Tasks that run before or after the
// main tasks share their CPU and memory, but not their GPUs.
func (g *Group) Reserved() Room {
	return Room{
		Tasks:     max(g.running.Tasks, g.before.Tasks, g.after.Tasks),
		MHz:       max(g.running.MHz, g.before.MHz, g.after.MHz),
		MemoryMiB: max(g.running.MemoryMiB, g.before.MemoryMiB, g.after.MemoryMiB),
		GPUs:      g.running.GPUs + g.before.GPUs + g.after.GPUs,
	}
}

// Demand returns what a job reserves once all its groups are placed. The job must have passed Check.
func Demand(job *api.Job) Room {
	var sum Room
	for _, group := range job.TaskGroups {
		count := int64(1)
		switch {
		case group.Count != nil:
			count = int64(*group.Count)
		case group.Scaling != nil && group.Scaling.Min != nil:
			count = min(max(*group.Scaling.Min, 0), countMax)
		}
		one := sumOf(group).Reserved()
		sum = sum.Plus(Room{count * one.Tasks, count * one.MHz, count * one.MemoryMiB, count * one.GPUs})
	}
	return sum
}

// GuardMeta is "true" in the metadata of a job that keeps data.
const GuardMeta = "joule_guard"

// KeepsData reports whether a job is a database of `joule db`, whose tasks have commits that no backup has.
func KeepsData(job *api.Job) bool { return job.Meta[GuardMeta] == "true" }

func sumOf(group *api.TaskGroup) *Group {
	var sum Group
	for _, task := range group.Tasks {
		sum.Add(roomOf(task), task.Lifecycle)
	}
	return &sum
}

// roomOf returns a task's resources, with Nomad's defaults.
func roomOf(task *api.Task) Room {
	given := value(task.Resources)
	defaults := api.DefaultResources()
	room := Room{Tasks: 1, MHz: int64(*defaults.CPU), MemoryMiB: int64(*defaults.MemoryMB)}
	if given.CPU != nil || given.Cores != nil {
		room.MHz = int64(value(given.CPU)) + int64(value(given.Cores))*MHzPerCore
	}
	if given.MemoryMB != nil {
		room.MemoryMiB = int64(*given.MemoryMB)
	}
	for _, device := range given.Devices {
		room.GPUs += int64(max(value(device.Count), 1))
	}
	return room
}

func checkResources(r *api.Resources, p Policy) error {
	if r == nil {
		return nil
	}
	for _, amount := range []struct {
		field     string
		got, most int
	}{{"cpu", value(r.CPU), amountMax}, {"cores", value(r.Cores), amountMax / MHzPerCore}, {"memory", value(r.MemoryMB), amountMax}} {
		if amount.got < 0 || amount.got > amount.most {
			return refuse(amount.field, "must be from 0 to %d (got %d)", amount.most, amount.got)
		}
	}
	for _, device := range r.Devices {
		switch {
		case device == nil:
			return refuse("device", "must not be null")
		case !isGPU(device.Name):
			return refuse("device", "only GPUs are for rent (got %.64q)", device.Name)
		case value(device.Count) > amountMax:
			return refuse("device.count", "must be at most %d (got %d)", amountMax, *device.Count)
		}
	}
	return checkNetworks(r.Networks, p)
}

// isGPU reads a device's name, which is TYPE, VENDOR/TYPE or VENDOR/TYPE/MODEL.
func isGPU(name string) bool {
	parts := strings.Split(name, "/")
	return parts[min(1, len(parts)-1)] == "gpu"
}

// checkLifecycles refuses a group that would hold room for a short task while smaller tasks run and pay.
func checkLifecycles(group *api.TaskGroup) error {
	sum := sumOf(group)
	reserved := sum.Reserved()
	if len(group.Tasks) == 0 || sum.running.Covers(reserved) {
		return nil
	}
	return refuse("lifecycle", "the group would hold %d MiB and %d GPUs, but its main tasks pay for %d MiB and %d GPUs: run the larger task as a job of its own",
		reserved.MemoryMiB, reserved.GPUs, sum.running.MemoryMiB, sum.running.GPUs)
}

// mayLeaveRoomUnpaid reports whether one of a group's main tasks, left running alone, would pay too little.
func mayLeaveRoomUnpaid(group *api.TaskGroup) bool {
	reserved := sumOf(group).Reserved()
	alone := false
	for _, task := range group.Tasks {
		if task.Leader {
			return false // its end is the group's end
		}
		if task.Lifecycle == nil && !roomOf(task).Covers(reserved) {
			alone = true
		}
	}
	return alone
}
