// Package reliability records hosts' faults, and quarantines the hosts that keep failing (rules H2, H3).
package reliability

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// lookEvery is the time between two looks at the failed starts.
	lookEvery = time.Second
	// proofWithin is how long a failed start waits for its task to start elsewhere.
	proofWithin = 15 * time.Minute
	// shunFor is how long a host ranks last for a customer whose task it has failed.
	shunFor = time.Hour
)

// FailedStart is a start that failed because of its host. Neither the host's word nor the customer's
// decides that: the same task has since started on another host, and has failed on no other.
type FailedStart struct {
	Alloc, Namespace, Node, Host string
	Why                          string
	At                           time.Time
	Ran                          bool // the task did start, and its program failed; Why is ""
	IsTest                       bool // its job has the name of the host's test task; only in Doubts
}

// Starts judges the allocations that couldn't start, and the runs that failed. Every server runs it. It is safe for concurrent use.
type Starts struct {
	State *nomadstate.Mirror
	Nomad *api.Client
	Log   *slog.Logger

	judged map[string]time.Time // when each allocation failed that needs no further look; only Run uses it

	mu       sync.Mutex
	proved   []FailedStart
	shunned  map[customerAndHost]time.Time
	suspects map[customersProgram]string // see Suspects
}

type customerAndHost struct{ namespace, host string }

// Proved returns the last hour's starts that failed because of their hosts, oldest first.
func (s *Starts) Proved() []FailedStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(slices.Values(s.proved), func(a, b FailedStart) int { return a.At.Compare(b.At) })
}

// FailedFor reports whether a host has failed one of a customer's starts within the last hour, which then
// worked elsewhere. That includes failures which other hosts had too, or two broken hosts could go on forever.
func (s *Starts) FailedFor(namespace, host string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.shunned[customerAndHost{namespace, host}]
	return found
}

// Run follows Nomad until ctx ends.
func (s *Starts) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookEvery):
		}
		if err := s.look(ctx); err != nil {
			s.Log.DebugContext(ctx, "can't look for failed starts", "error", err) // `joule status` reports Nomad's state
		}
	}
}

func (s *Starts) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := s.State.SyncIfOlder(ctx, 2*lookEvery); err != nil {
		return err
	}
	s.forgetOld()
	for _, a := range s.State.FailedStarts() {
		_, done := s.judged[a.ID]
		if done || time.Since(a.StartFailure.At) > proofWithin || a.StartFailure.Code.Fault() == startcode.Customer {
			continue
		}
		if err := s.judge(ctx, a); err != nil {
			return err
		}
	}
	return s.lookAtRuns(ctx)
}

// judge decides about a failed start, once its task has started elsewhere.
func (s *Starts) judge(ctx context.Context, failed *nomadstate.Allocation) error {
	siblings := s.State.AllocationsOfJob(failed.Job())
	siblings = slices.DeleteFunc(siblings, func(a *nomadstate.Allocation) bool {
		return a.TaskGroup != failed.TaskGroup || a.NodeID == failed.NodeID
	})
	host, _ := s.State.HostOf(failed.NodeID)
	successor := successorOf(failed, siblings)
	if host == "" || successor == nil {
		return nil
	}
	same, err := s.isSameTask(ctx, failed, successor.ID, host)
	if err != nil {
		return err
	}
	at := failed.StartFailure.At
	s.judged[failed.ID] = at
	if !same {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	key := customerAndHost{failed.Namespace, host}
	if at.After(s.shunned[key]) {
		s.shunned[key] = at
	}
	excused := failed.StartFailure.Code == startcode.Unsuited && s.mayRefuseImageOf(failed.NodeID, successor.NodeID)
	if !excused && !failedAlike(failed, siblings) {
		s.proved = append(s.proved, FailedStart{Alloc: failed.ID, Namespace: failed.Namespace, Node: failed.NodeID, Host: host, Why: failed.StartFailure.Why, At: at})
	}
	return nil
}

// mayRefuseImageOf reports whether a node has published an older driver than another node, or a different architecture.
func (s *Starts) mayRefuseImageOf(node, other string) bool {
	driver := s.State.CUDAOf(node)
	if driver.Known() && driver.Less(s.State.CUDAOf(other).LeastDriver()) {
		return true
	}
	arch, othersArch := s.State.ArchOf(node), s.State.ArchOf(other)
	return arch != "" && othersArch != "" && arch != othersArch
}

func (s *Starts) forgetOld() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.judged == nil {
		s.judged, s.shunned = map[string]time.Time{}, map[customerAndHost]time.Time{}
	}
	maps.DeleteFunc(s.judged, func(_ string, at time.Time) bool { return time.Since(at) > shunFor })
	maps.DeleteFunc(s.shunned, func(_ customerAndHost, at time.Time) bool { return time.Since(at) > shunFor })
	s.proved = slices.DeleteFunc(s.proved, func(start FailedStart) bool { return time.Since(start.At) > shunFor })
}

// successorOf returns the first of the siblings that was placed after a failed allocation and has started, or nil.
func successorOf(failed *nomadstate.Allocation, siblings []*nomadstate.Allocation) (first *nomadstate.Allocation) {
	for _, a := range siblings {
		if a.Started && a.CreateIndex > failed.CreateIndex && (first == nil || a.CreateIndex < first.CreateIndex) {
			first = a
		}
	}
	return first
}

// failedAlike reports whether the task has failed on another host too, at about the same time. Then its
// registry or another service was probably down.
func failedAlike(failed *nomadstate.Allocation, siblings []*nomadstate.Allocation) bool {
	return slices.ContainsFunc(siblings, func(a *nomadstate.Allocation) bool {
		other := a.StartFailure
		return other != nil && other.Code == failed.StartFailure.Code && other.At.Sub(failed.StartFailure.At).Abs() < proofWithin
	})
}

// isSameTask reports whether a successor's start proves anything. A later version of the job counts only
// as a retry, since the customer may have fixed the job. The mirror doesn't have allocations' versions.
func (s *Starts) isSameTask(ctx context.Context, failed *nomadstate.Allocation, successor, host string) (bool, error) {
	opts := (&api.QueryOptions{Namespace: failed.Namespace}).WithContext(ctx)
	allocs, _, err := s.Nomad.Jobs().Allocations(failed.JobID, false, opts)
	if err != nil {
		return false, err
	}
	versions := map[string]uint64{}
	for _, a := range allocs {
		versions[a.ID] = a.JobVersion
	}
	failedVersion, hasFailed := versions[failed.ID]
	startedVersion, hasStarted := versions[successor]
	if !hasFailed || !hasStarted { // the job was purged meanwhile
		return false, nil
	}
	fault := failed.StartFailure.Code.Fault()
	isNobodys := fault == startcode.Price || fault == startcode.Card // but a retry avoids a host that only pretends
	if startedVersion == failedVersion && !isNobodys {
		return true, nil
	}
	started, _, err := s.Nomad.Allocations().Info(successor, opts)
	if err != nil {
		return false, err
	}
	return slices.Contains(nomad.AvoidedHosts(started.GetTaskGroup()), host), nil
}
