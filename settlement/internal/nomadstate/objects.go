package nomadstate

import (
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Allocation is an allocation that Nomad hasn't garbage collected. It has no job version, since events lack that.
type Allocation struct {
	ID, Namespace, JobID, TaskGroup, NodeID string
	DesiredStatus, ClientStatus             string
	CreateIndex                             uint64
	CreateTime, ModifyTime                  time.Time
	AllocatedResources                      Resources // empty unless it holds room

	Received     bool          // its node's client has reported on it
	Started      bool          // one of its tasks has run
	StartFailure *StartFailure // nil unless nomad.StartFailure gives a cause
	Outcome      Outcome
	CardCrash    time.Time // when a card last crashed under one of its tasks; zero: never
}

// Outcome says how an allocation ended whose tasks ran and that nobody stopped.
type Outcome uint8

// The outcomes.
const (
	Unfinished Outcome = iota // or it was stopped, lost its card, or never ran
	Succeeded
	Failed
)

// Resources is what Nomad has granted to an allocation's tasks. Nomad's own type lacks the lifecycles.
type Resources struct {
	Tasks          map[string]api.AllocatedTaskResources
	TaskLifecycles map[string]*api.TaskLifecycle
}

var outcomes = map[string]Outcome{api.AllocClientStatusComplete: Succeeded, api.AllocClientStatusFailed: Failed}

// StartFailure says why none of an allocation's tasks could start.
type StartFailure struct {
	Why  string
	Code startcode.Code
	At   time.Time

	Images string // see ImagesOf; "": unknown
}

// Job returns the name of the allocation's job.
func (a *Allocation) Job() nomad.JobID { return nomad.JobID{Namespace: a.Namespace, ID: a.JobID} }

// HoldsRoom reports whether the allocation takes room on its node. One that was told to stop does so
// until its client has stopped it.
func (a *Allocation) HoldsRoom() bool {
	return a.ClientStatus == api.AllocClientStatusPending || a.ClientStatus == api.AllocClientStatusRunning
}

// Stopping reports whether Nomad has told the allocation to stop.
func (a *Allocation) Stopping() bool { return a.DesiredStatus != api.AllocDesiredStatusRun }

// runs reports whether Nomad wants the allocation to run, and hasn't heard of its end. a may be nil.
func (a *Allocation) runs() bool { return a != nil && a.HoldsRoom() && !a.Stopping() }

// Reserved returns the room that the allocation holds.
func (a *Allocation) Reserved() admission.Room {
	var sum admission.Group
	for name, task := range a.AllocatedResources.Tasks {
		room := admission.Room{Tasks: 1, MHz: task.Cpu.CpuShares, MemoryMiB: task.Memory.MemoryMB}
		for _, device := range task.Devices {
			room.GPUs += int64(len(device.DeviceIDs))
		}
		sum.Add(room, a.AllocatedResources.TaskLifecycles[name])
	}
	return sum.Reserved()
}

// stub returns what nomad.NodeOf reads of an allocation.
func (a *Allocation) stub() *api.AllocationListStub {
	tasks := map[string]*api.AllocatedTaskResources{}
	for name, task := range a.AllocatedResources.Tasks {
		tasks[name] = &task
	}
	return &api.AllocationListStub{ID: a.ID, Namespace: a.Namespace, JobID: a.JobID, AllocatedResources: &api.AllocatedResources{Tasks: tasks}}
}

// allocationJSON is an allocation in a list or an event.
type allocationJSON struct {
	api.AllocationListStub
	AllocatedResources Resources
}

func allocationOf(j *allocationJSON) *Allocation {
	stub := &j.AllocationListStub
	a := &Allocation{
		ID: j.ID, Namespace: j.Namespace, JobID: j.JobID, TaskGroup: j.TaskGroup, NodeID: j.NodeID,
		DesiredStatus: j.DesiredStatus, ClientStatus: j.ClientStatus,
		CreateIndex: j.CreateIndex, CreateTime: time.Unix(0, j.CreateTime), ModifyTime: time.Unix(0, j.ModifyTime),
		Received: len(j.TaskStates) > 0, Started: nomad.HasStarted(stub),
	}
	if a.HoldsRoom() {
		a.AllocatedResources = j.AllocatedResources
	}
	if a.Started && !a.Stopping() {
		a.Outcome = outcomes[a.ClientStatus]
	}
	if why, at := nomad.StartFailure(stub); why != "" {
		a.StartFailure = &StartFailure{Why: why, Code: nomad.StartFailureCode(stub), At: at}
	}
	// A host can't plead a card for a task that has none.
	if j.AllocatedResources.hasCard() {
		a.readCardFailures(stub)
	} else if a.StartFailure != nil && a.StartFailure.Code.Fault() == startcode.Card {
		a.StartFailure.Code = startcode.Other
	}
	return a
}

func (r *Resources) hasCard() bool {
	for _, task := range r.Tasks {
		if len(task.Devices) > 0 {
			return true
		}
	}
	return false
}

// Job is a job that hasn't been stopped. It may have finished.
type Job struct {
	nomad.JobID
	Type, Status string

	version jobVersion
	spec    *Spec // nil until it is read, since a list doesn't have it
}

// jobVersion tells apart the definitions that a job has had, also before a restore.
type jobVersion struct {
	index      uint64
	submitTime int64
}

// IsLive reports whether the job runs, waits for room, or may start others.
func (j *Job) IsLive() bool { return j.Status != "dead" }

// Spec is what readers need of a job's definition. The whole of it can have megabytes.
type Spec struct {
	Demand    admission.Room
	KeepsData bool          // its tasks have data that no backup has
	Services  []nomad.Group // without their Numbers
	Program   string        // see nomad.ProgramOf
	Images    string        // see ImagesOf
	HasInput  bool          // see nomad.HasInputMeta
	IsRun     bool          // see nomad.RunMeta
	IsQueued  bool          // see runjudge.QueuedMeta
	Located   bool          // it has a nomad.Location, and starts runs that inherit its hosts
	Index     uint64        // Nomad's, when this definition was registered

	Waiting *Waiting // nil unless it is a run or a service with one group, or is held
}

func jobOf(j *api.Job) *Job {
	return &Job{
		JobID:   nomad.JobID{Namespace: *j.Namespace, ID: *j.ID},
		Type:    *j.Type,
		Status:  *j.Status,
		version: jobVersion{*j.JobModifyIndex, *j.SubmitTime},
		spec: &Spec{Demand: admission.Demand(j), KeepsData: admission.KeepsData(j), Services: nomad.ServingGroups(j),
			IsRun: j.Meta[nomad.RunMeta] != "", IsQueued: j.Meta[runjudge.QueuedMeta] != "", Images: ImagesOf(j),
			Program: nomad.ProgramOf(j), HasInput: j.Meta[nomad.HasInputMeta] != "", Located: nomad.StartsLocatedRuns(j), Index: *j.JobModifyIndex,
			Waiting: WaitingOf(j)},
	}
}

func jobIDOf(e *api.Evaluation) nomad.JobID { return nomad.JobID{Namespace: e.Namespace, ID: e.JobID} }

func isSet(flag *bool) bool { return flag != nil && *flag }
