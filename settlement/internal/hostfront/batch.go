package hostfront

import (
	"errors"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// failUnfinishedWork marks the tasks of a batch allocation as failed if a drain or the loss of its host has cut
// them off (rule R4). Its client reports them as complete, and Nomad would then place no replacement, or stop
// one that had to wait for room.
func (l *Link) failUnfinishedWork(update object) error {
	id := text(update["ID"])
	known, err := l.ownAlloc(id)
	if err != nil && !errors.Is(err, errNoAlloc) {
		return err
	}
	dead := map[string]object{}
	for name, state := range child(update["TaskStates"]) {
		if text(child(state)["State"]) == "dead" {
			dead[name] = child(state)
		}
	}
	if !known.isBatch || len(dead) == 0 {
		return nil
	}
	reply, err := l.lookUp("Alloc.GetAlloc", object{"AllocID": id})
	if err != nil {
		return err
	}
	alloc := child(reply["Alloc"])
	stored := &api.AllocationListStub{DesiredDescription: text(alloc["DesiredDescription"])}
	if !nomad.WasLost(stored) && !nomad.WasDrained(stored) {
		return nil
	}
	unfinished := false
	for _, name := range mainTasks(alloc) {
		lostItsFiles := known.isRun && nomad.WasLost(stored)
		if dead[name] != nil && (lostItsFiles || !endedByItself(dead[name])) {
			dead[name]["Failed"] = true
			unfinished = true
		}
	}
	if unfinished && !known.isRun && child(alloc["DesiredTransition"])["MigrateDisablePlacement"] == true {
		return l.evaluateOnce(id, known)
	}
	return nil
}

// mainTasks names the tasks whose end is the end of an allocation's work. Nomad stops the others itself.
func mainTasks(alloc object) (names []string) {
	tasks, _ := list(groupOf(alloc)["Tasks"]) // Nomad has validated the job
	for _, task := range tasks {
		if task["Leader"] == true {
			return []string{text(task["Name"])}
		}
		if child(task["Lifecycle"]) == nil {
			names = append(names, text(task["Name"]))
		}
	}
	return names
}

func endedByItself(deadTask object) bool {
	state := &api.TaskState{State: "dead"}
	events, _ := elements(deadTask["Events"]) // checkAllocUpdates has checked them
	for _, e := range events {
		state.Events = append(state.Events, &api.TaskEvent{Type: text(e["Type"]), Message: text(e["Message"])})
	}
	return nomad.EndedByItself(state)
}

// evaluateOnce has Nomad replace a drained batch allocation. Since 1.11 it does so only at the job's next
// evaluation, which may never come. A host that repeats its report causes no further one.
func (l *Link) evaluateOnce(id string, known allocation) error {
	if known.evaluated {
		return nil
	}
	_, err := l.lookUp("Job.Evaluate", object{"JobID": known.job, "Namespace": known.namespace})
	if err != nil && !errors.As(err, new(nomadError)) { // a refusal, as for a purged job, must not hold the host's reports up
		return err
	}
	known.evaluated = true
	l.mu.Lock()
	defer l.mu.Unlock()
	l.allocs[id] = known
	return nil
}
