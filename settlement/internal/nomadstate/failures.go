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
	// SpoiledFor is how long a failed start keeps its customer's work off the host.
	SpoiledFor = 5 * time.Minute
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

// keepFirstSight gives a failed start the time and the images that it had when it was first seen. The customer may fix the images
// later, and a host that reconnects reports its failures again.
func (s *store) keepFirstSight(a *Allocation) {
	if known := s.failedStarts[a.ID]; known != nil {
		a.StartFailure.At, a.StartFailure.Images = known.StartFailure.At, known.StartFailure.Images
	} else if job := s.jobs[a.Namespace][a.JobID]; job != nil && job.spec != nil {
		a.StartFailure.Images = job.spec.Images
	}
}

// Spoiled returns the recent failed starts that may be their hosts' fault, in one namespace or with "*" in all.
// It leaves out those whose host has since started a task of the same customer.
func (m *Mirror) Spoiled(namespace string) (spoiled []*Allocation) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, a := range m.store.failedStarts {
		isAsked := namespace == a.Namespace || namespace == api.AllNamespacesNamespace
		if isAsked && a.StartFailure.Code.Fault().MayBeHosts() && time.Since(a.StartFailure.At) < SpoiledFor && !m.store.hasRecovered(a) {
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

// CardKiller is a job under which a second card has crashed within an hour.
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
		last := slices.MaxFunc(allocs, func(a, b *Allocation) int { return cmp.Or(a.CardCrash.Compare(b.CardCrash), cmp.Compare(a.ID, b.ID)) })
		recent := slices.DeleteFunc(allocs, func(a *Allocation) bool { return last.CardCrash.Sub(a.CardCrash) > crashesWithin })
		// Cards of one host that crash together have one cause.
		isEarlier := func(a *Allocation) bool {
			return a != last && (a.NodeID != last.NodeID || a.CardCrash.Before(last.CreateTime))
		}
		if !slices.ContainsFunc(recent, isEarlier) || m.store.blamesOneSupplier(last.Job(), recent) {
			continue
		}
		hosts := map[string]bool{}
		for _, a := range recent {
			hosts[m.store.attribute(a.NodeID, nomad.HostAttribute)] = true
		}
		delete(hosts, "") // its node is purged
		why := "GPUs crashed under its tasks twice within an hour, on " + cmp.Or(strings.Join(slices.Sorted(maps.Keys(hosts)), " and "), "lost hosts")
		killers = append(killers, CardKiller{Job: job, Last: last, Why: why})
	}
	return killers
}

// blamesOneSupplier reports whether all crashes are one supplier's, while the job runs at another. That supplier could
// otherwise stop any app of which it has a task.
func (s *store) blamesOneSupplier(job nomad.JobID, crashes []*Allocation) bool {
	supplierOf := func(a *Allocation) string { return s.attribute(a.NodeID, "driver.joule.supplier") }
	isElsewhere := func(a *Allocation) bool { return supplierOf(a) != supplierOf(crashes[0]) }
	if slices.ContainsFunc(crashes, isElsewhere) {
		return false
	}
	for _, a := range s.ofJob[job] {
		if a.Started && a.HoldsRoom() && isElsewhere(a) {
			return true
		}
	}
	return false
}

// StoppedCardKillers returns the CardKillers whose jobs are stopped.
func (m *Mirror) StoppedCardKillers(namespace string) []CardKiller {
	return slices.DeleteFunc(m.CardKillers(namespace), func(k CardKiller) bool { return m.Job(k.Job) != nil })
}
