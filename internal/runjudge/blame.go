package runjudge

import (
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

const (
	// StartTries is on how many hosts a task is tried whose failed starts may be its own fault.
	StartTries = 3
	// refusalsMax is how often a host may refuse one job a card. Its retries outlast the seconds in which Nomad still offers that card.
	refusalsMax = 5
	// taskHookFailed is Nomad's event for a task whose directory, logs or devices couldn't be set up.
	taskHookFailed = "Task hook failed"
)

// StartFailure returns the message of an allocation's last failed start; "" if there is none, or one of its tasks has run.
func StartFailure(a *api.AllocationListStub) (message string) {
	for _, state := range a.TaskStates {
		if state == nil {
			continue
		}
		if !state.StartedAt.IsZero() {
			return ""
		}
		for _, e := range state.Events {
			if e != nil && (e.Type == api.TaskDriverFailure || e.Type == api.TaskSetupFailure || e.Type == taskHookFailed) {
				message = e.DisplayMessage
			}
		}
	}
	return message
}

// Blame says whose fault a failed start is. allocs are those of its job. A host that keeps offering a card which
// it then refuses has spoiled the start, or it could hold the job up for ever.
func Blame(failed *api.AllocationListStub, allocs []*api.AllocationListStub) startcode.Fault {
	fault := startcode.Of(StartFailure(failed)).Fault()
	if fault != startcode.Card {
		return fault
	}
	here, anywhere := 0, 0
	for _, a := range allocs {
		// Later allocations don't count, or the blame for an old failure would change, and with it the number of tries that
		// are left.
		if a.CreateIndex > failed.CreateIndex || startcode.Of(StartFailure(a)).Fault() != startcode.Card {
			continue
		}
		anywhere++
		if a.NodeID == failed.NodeID {
			here++
		}
	}
	if here > refusalsMax || anywhere > HostFailuresMax {
		return startcode.Host
	}
	return startcode.Card
}

// TriesElsewhere reports whether a task that has failed to start leaves its host for another one. avoided has the
// hosts that it has left already. Those that have spoiled their starts use up none of its tries.
func TriesElsewhere(failed *api.AllocationListStub, allocs []*api.AllocationListStub, avoided []string) bool {
	if fault := Blame(failed, allocs); fault == startcode.Customer || fault == startcode.Card {
		return false
	}
	hosts := append(slices.Clone(avoided), failed.NodeName)
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	tries := 0
	for _, host := range hosts {
		spoiled := func(a *api.AllocationListStub) bool { return a.NodeName == host && Blame(a, allocs) == startcode.Host }
		if !slices.ContainsFunc(allocs, spoiled) {
			tries++
		}
	}
	return tries < StartTries && len(hosts) < HostFailuresMax
}
