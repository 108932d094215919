package nomadstate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// index holds objects by a key, and then by their IDs.
type index[K comparable, V any] map[K]map[string]V

func (x index[K, V]) put(key K, id string, v V) {
	if x[key] == nil {
		x[key] = map[string]V{}
	}
	x[key][id] = v
}

func (x index[K, V]) remove(key K, id string) {
	delete(x[key], id)
	if len(x[key]) == 0 {
		delete(x, key)
	}
}

// store is the mirror's data. Objects are replaced, never changed, so readers can keep them.
type store struct {
	nodes map[string]*api.NodeListStub
	hosts []*nomad.Node // Joule's ready and paused nodes with their free room, sorted by compareHosts

	inDatacenter index[datacenter, *api.NodeListStub] // Joule's nodes

	ofNode       index[string, *Allocation]
	ofJob        index[nomad.JobID, *Allocation]
	holdingRoom  index[string, *Allocation] // by namespace
	cardCrashes  index[string, *Allocation] // the same
	failedStarts map[string]*Allocation
	failedRuns   map[string]*Allocation
	byID         map[string]*Allocation
	lastStarted  time.Time // when the newest allocation was placed that has started

	jobs            index[string, *Job] // by namespace
	servicesChanged chan struct{}       // closed when a service job may have changed

	evaluations index[nomad.JobID, *api.Evaluation] // the pending and blocked ones
}

func newStore() store {
	s := store{servicesChanged: make(chan struct{})}
	s.replaceNodes(nil)
	s.replaceAllocations(nil)
	s.replaceJobs(nil)
	s.replaceEvaluations(nil)
	return s
}

func (s *store) replaceNodes(list []*api.NodeListStub) {
	s.nodes = make(map[string]*api.NodeListStub, len(list))
	s.inDatacenter = index[datacenter, *api.NodeListStub]{}
	for _, n := range list {
		s.indexNode(n)
	}
	s.describeAllHosts()
}

func (s *store) putNode(n *api.NodeListStub) {
	s.removeNode(n.ID) // it may have had another host's name
	s.indexNode(n)
	if host := s.describeHost(n); host != nil {
		i, _ := slices.BinarySearchFunc(s.hosts, host, compareHosts)
		s.hosts = slices.Insert(s.hosts, i, host)
	}
}

func (s *store) removeNode(id string) {
	if i, found := s.findHost(id); found {
		s.hosts = slices.Delete(s.hosts, i, i+1)
	}
	if n := s.nodes[id]; n != nil {
		s.inDatacenter.remove(datacenterOf(n), id)
	}
	delete(s.nodes, id)
}

// findHost returns a node's place in hosts.
func (s *store) findHost(id string) (i int, found bool) {
	return slices.BinarySearchFunc(s.hosts, &nomad.Node{Host: s.attribute(id, nomad.HostAttribute), ID: id}, compareHosts)
}

// attribute returns one of the driver's attributes on a node, or "".
func (s *store) attribute(node, name string) string {
	n := s.nodes[node]
	if n == nil || n.Drivers["joule"] == nil {
		return ""
	}
	return n.Drivers["joule"].Attributes[name]
}

func compareHosts(a, b *nomad.Node) int {
	return cmp.Or(strings.Compare(a.Host, b.Host), strings.Compare(a.ID, b.ID))
}

func (s *store) describeHost(n *api.NodeListStub) *nomad.Node {
	var holding []*api.AllocationListStub
	for _, a := range s.ofNode[n.ID] {
		if a.HoldsRoom() {
			holding = append(holding, a.stub())
		}
	}
	return nomad.NodeOf(n, holding)
}

func (s *store) describeAllHosts() {
	s.hosts = nil
	for _, n := range s.nodes {
		if host := s.describeHost(n); host != nil {
			s.hosts = append(s.hosts, host)
		}
	}
	slices.SortFunc(s.hosts, compareHosts)
}

func (s *store) replaceAllocations(list []*allocationJSON) {
	s.ofNode = index[string, *Allocation]{}
	s.ofJob = index[nomad.JobID, *Allocation]{}
	s.holdingRoom = index[string, *Allocation]{}
	s.cardCrashes = index[string, *Allocation]{}
	s.failedStarts = map[string]*Allocation{}
	s.failedRuns = map[string]*Allocation{}
	s.byID = map[string]*Allocation{}
	for _, a := range list {
		s.indexAllocation(allocationOf(a))
	}
	s.describeAllHosts()
}

func (s *store) putAllocation(a *Allocation) {
	s.indexAllocation(a)
	if i, found := s.findHost(a.NodeID); found {
		s.hosts[i] = s.describeHost(s.nodes[a.NodeID])
		if s.hosts[i] == nil { // its pause has run out meanwhile
			s.hosts = slices.Delete(s.hosts, i, i+1)
		}
	}
}

// indexAllocation relies on an allocation never changing its node, job or namespace.
func (s *store) indexAllocation(a *Allocation) {
	s.byID[a.ID] = a
	s.ofNode.put(a.NodeID, a.ID, a)
	s.ofJob.put(a.Job(), a.ID, a)
	if a.HoldsRoom() {
		s.holdingRoom.put(a.Namespace, a.ID, a)
	} else {
		s.holdingRoom.remove(a.Namespace, a.ID)
	}
	if a.Started && a.CreateTime.After(s.lastStarted) {
		s.lastStarted = a.CreateTime
	}
	if !a.CardCrash.IsZero() { // it stays when the event leaves the ten that Nomad keeps
		s.cardCrashes.put(a.Namespace, a.ID, a)
	}
	if a.StartFailure != nil {
		s.keepFirstSight(a)
		s.failedStarts[a.ID] = a
	} else {
		delete(s.failedStarts, a.ID)
	}
	if a.Outcome == Failed {
		s.failedRuns[a.ID] = a
	} else {
		delete(s.failedRuns, a.ID)
	}
}

func (s *store) replaceJobs(list []*api.JobListStub) {
	before := s.jobs
	s.jobs = index[string, *Job]{}
	for _, stub := range list {
		if stub.Stop {
			continue
		}
		job := &Job{JobID: nomad.JobID{Namespace: stub.Namespace, ID: stub.ID}, Type: stub.Type, Status: stub.Status,
			version: jobVersion{stub.JobModifyIndex, stub.SubmitTime}}
		if old := before[job.Namespace][job.ID]; old != nil && old.version == job.version {
			job.spec = old.spec
		}
		s.jobs.put(job.Namespace, job.ID, job)
	}
	s.reportServiceChange()
}

func (s *store) putJob(job *Job) {
	s.jobs.put(job.Namespace, job.ID, job)
	if job.Type == api.JobTypeService {
		s.reportServiceChange()
	}
}

func (s *store) removeJob(id nomad.JobID) {
	job := s.jobs[id.Namespace][id.ID]
	s.jobs.remove(id.Namespace, id.ID)
	if job != nil && job.Type == api.JobTypeService {
		s.reportServiceChange()
	}
}

func (s *store) reportServiceChange() {
	close(s.servicesChanged)
	s.servicesChanged = make(chan struct{})
}

func (s *store) replaceEvaluations(list []*api.Evaluation) {
	s.evaluations = index[nomad.JobID, *api.Evaluation]{}
	for _, e := range list {
		s.putEvaluation(e)
	}
}

func (s *store) putEvaluation(e *api.Evaluation) {
	if e.Status == api.EvalStatusPending || e.Status == api.EvalStatusBlocked {
		s.evaluations.put(jobIDOf(e), e.ID, e)
	} else {
		s.evaluations.remove(jobIDOf(e), e.ID)
	}
}
