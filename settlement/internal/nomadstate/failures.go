package nomadstate

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// spoiledFor is how long a failed start keeps its customer's work off the host.
	spoiledFor = 5 * time.Minute
	// crashesWithin is the time within which two crashed cards are their job's doing.
	crashesWithin = time.Hour
)

// ImagesOf returns the images of a job's tasks, as one text.
func ImagesOf(job *api.Job) (images string) {
	for _, group := range job.TaskGroups {
		for _, task := range group.Tasks {
			image, _ := task.Config["image"].(string)
			images += image + " "
		}
	}
	return images
}

// imagesAtFailure returns the images that an allocation's job had when its failure was first seen. The customer may fix them later.
func (s *store) imagesAtFailure(a *Allocation) string {
	if known := s.failedStarts[a.ID]; known != nil {
		return known.StartFailure.Images
	}
	if job := s.jobs[a.Namespace][a.JobID]; job != nil && job.spec != nil {
		return job.spec.Images
	}
	return ""
}

// Spoiled returns the recent failed starts that may be their hosts' fault, in one namespace or with "*" in all.
// It leaves out those whose host has since started a task of the same customer.
func (m *Mirror) Spoiled(namespace string) (spoiled []*Allocation) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, a := range m.store.failedStarts {
		isAsked := namespace == a.Namespace || namespace == api.AllNamespacesNamespace
		if isAsked && a.StartFailure.Code.Fault().MayBeHosts() && time.Since(a.StartFailure.At) < spoiledFor && !m.store.hasRecovered(a) {
			spoiled = append(spoiled, a)
		}
	}
	return spoiled
}

func (s *store) hasRecovered(failed *Allocation) bool {
	for _, a := range s.ofNode[failed.NodeID] {
		if a.Started && a.Namespace == failed.Namespace && a.CreateIndex > failed.CreateIndex {
			return true
		}
	}
	return false
}

// readCardFailures notes the tasks that have ended with their card, also if they were restarted in place.
func (a *Allocation) readCardFailures(stub *api.AllocationListStub) {
	for _, state := range stub.TaskStates {
		if state == nil {
			continue
		}
		for _, e := range state.Events {
			if e == nil || e.Type != api.TaskTerminated && e.Type != api.TaskDriverFailure { // the latter if it wasn't ready yet
				continue
			}
			code := startcode.Of(cmp.Or(e.Message, e.DisplayMessage))
			if code.Fault() == startcode.Card {
				a.Outcome = Unfinished
			}
			if at := time.Unix(0, min(e.Time, stub.ModifyTime)); code == startcode.GPUCrashed && at.After(a.CardCrash) {
				a.CardCrash = at
			}
		}
	}
}

// CardKiller is a job under which cards have crashed on two hosts within an hour.
type CardKiller struct {
	Job  nomad.JobID // the parent of a periodic or dispatched job
	Last *Allocation // with the newest crash
	Why  string
}

// CardKillers returns those of one namespace, or with "*" of all, for as long as Nomad has their allocations.
func (m *Mirror) CardKillers(namespace string) (killers []CardKiller) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	crashes := map[nomad.JobID][]*Allocation{}
	for _, a := range inNamespace(m.store.cardCrashes, namespace) {
		job := a.Job()
		job.ID, _, _ = strings.Cut(job.ID, "/periodic-")
		job.ID, _, _ = strings.Cut(job.ID, "/dispatch-")
		crashes[job] = append(crashes[job], a)
	}
	for job, allocs := range crashes {
		last := slices.MaxFunc(allocs, func(a, b *Allocation) int { return a.CardCrash.Compare(b.CardCrash) })
		hosts := map[string]bool{}
		for _, a := range allocs {
			if host := m.store.attribute(a.NodeID, nomad.HostAttribute); host != "" && last.CardCrash.Sub(a.CardCrash) <= crashesWithin {
				hosts[host] = true
			}
		}
		if len(hosts) > 1 {
			why := "GPUs crashed under its tasks on " + strings.Join(slices.Sorted(maps.Keys(hosts)), " and ") + " within an hour"
			killers = append(killers, CardKiller{Job: job, Last: last, Why: why})
		}
	}
	return killers
}

// StoppedCardKillers returns the CardKillers whose jobs are stopped.
func (m *Mirror) StoppedCardKillers(namespace string) []CardKiller {
	return slices.DeleteFunc(m.CardKillers(namespace), func(k CardKiller) bool { return m.Job(k.Job) != nil })
}
