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

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// lookEvery is the shortest time between two listings of failed allocations.
	lookEvery = time.Second
	// restFactor keeps those listings to a small part of Nomad's time.
	restFactor = 30
	// proofWithin is how long a failed start waits for its task to start elsewhere.
	proofWithin = 15 * time.Minute
	// shunFor is how long a host ranks last for a customer whose task it has failed.
	shunFor = time.Hour
)

// FailedStart is a start that failed because of its host. Neither the host's word nor the customer's
// decides that: the same task has since started on another host.
type FailedStart struct {
	Alloc, Namespace, Node, Host string
	Why                          string
	At                           time.Time
}

// Starts follows the allocations that couldn't start. Every server runs it. It is safe for concurrent use.
type Starts struct {
	Nomad *api.Client
	Log   *slog.Logger

	nextProof map[string]time.Time // by allocation; only Run uses it

	mu      sync.Mutex
	failed  []*api.AllocationListStub
	proved  map[string]FailedStart // by allocation
	shunned map[[2]string]bool     // namespace and host
}

// Failed returns the allocations that lately couldn't start, whoever caused that.
func (s *Starts) Failed() []*api.AllocationListStub {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// Proved returns the last hour's starts that failed because of their hosts, oldest first.
func (s *Starts) Proved() []FailedStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.proved), func(a, b FailedStart) int { return a.At.Compare(b.At) })
}

// FailedFor reports whether a host has failed one of a customer's starts within the last hour.
func (s *Starts) FailedFor(namespace, host string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shunned[[2]string{namespace, host}]
}

// Run follows Nomad until ctx ends.
func (s *Starts) Run(ctx context.Context) {
	for pause := lookEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		began := time.Now()
		err := s.look(ctx)
		pause = min(max(lookEvery, restFactor*time.Since(began)), time.Minute)
		if err != nil {
			s.Log.DebugContext(ctx, "can't look for failed starts", "error", err) // `joule status` reports Nomad's state
			pause = max(pause, 10*lookEvery)
		}
	}
}

func (s *Starts) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	failed, _, err := s.Nomad.Allocations().List((&api.QueryOptions{Namespace: api.AllNamespacesNamespace, Filter: `ClientStatus == "failed"`}).WithContext(ctx))
	if err != nil {
		return err
	}
	failed = slices.DeleteFunc(failed, func(a *api.AllocationListStub) bool {
		why, at := nomad.StartFailure(a)
		return why == "" || time.Since(at) > proofWithin
	})
	proved := map[string]FailedStart{}
	for _, start := range s.Proved() {
		if time.Since(start.At) < shunFor {
			proved[start.Alloc] = start
		}
	}
	nextProof := map[string]time.Time{}
	for _, a := range failed {
		why, at := nomad.StartFailure(a)
		_, known := proved[a.ID]
		nextProof[a.ID] = s.nextProof[a.ID]
		if known || time.Now().Before(nextProof[a.ID]) || nomad.LacksFunds(why) || nomad.LacksBudget(why) {
			continue
		}
		nextProof[a.ID] = time.Now().Add(time.Since(at) / 4)
		if host := s.hostAtFault(ctx, a); host != "" {
			proved[a.ID] = FailedStart{Alloc: a.ID, Namespace: a.Namespace, Node: a.NodeID, Host: host, Why: why, At: at}
		}
	}
	s.nextProof = nextProof
	s.publish(failed, proved)
	return nil
}

func (s *Starts) publish(failed []*api.AllocationListStub, proved map[string]FailedStart) {
	shunned := map[[2]string]bool{}
	for _, start := range proved {
		shunned[[2]string{start.Namespace, start.Host}] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed, s.proved, s.shunned = failed, proved, shunned
}

// hostAtFault returns the host of a failed start if the same task has since started elsewhere, or else "".
// A later version of the job counts only as a retry, since the customer may have fixed the job.
func (s *Starts) hostAtFault(ctx context.Context, failed *api.AllocationListStub) string {
	opts := (&api.QueryOptions{Namespace: failed.Namespace}).WithContext(ctx)
	allocs, _, err := s.Nomad.Jobs().Allocations(failed.JobID, false, opts)
	if err != nil {
		return ""
	}
	at := slices.IndexFunc(allocs, func(a *api.AllocationListStub) bool {
		return a.TaskGroup == failed.TaskGroup && a.CreateIndex > failed.CreateIndex && a.NodeID != failed.NodeID && nomad.HasStarted(a)
	})
	if at < 0 {
		return ""
	}
	node, _, err := s.Nomad.Nodes().Info(failed.NodeID, opts)
	if err != nil {
		return ""
	}
	host := node.Attributes[nomad.HostAttribute]
	why, _ := nomad.StartFailure(failed)
	if allocs[at].JobVersion == failed.JobVersion && !nomad.AboveCap(why) { // a retry avoids a host that only pretends to be too expensive
		return host
	}
	started, _, err := s.Nomad.Allocations().Info(allocs[at].ID, opts)
	if err != nil || !slices.Contains(nomad.AvoidedHosts(started.GetTaskGroup()), host) {
		return ""
	}
	return host
}
