package reliability

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
)

// A host can start tasks and still be broken, for example by a bad disk. One exit code says nothing about
// that, since most are the program's own. So a program that keeps failing on one host is tried on another,
// and only its success there counts against the first (rule H3).

// suspectAfter is how many runs of a program must fail on one host before the next goes elsewhere.
const suspectAfter = 2

// customersProgram is a batch job's image and command; see nomad.ProgramOf.
type customersProgram struct{ namespace, program string }

// Suspects reports whether a customer's program has lately failed on this host and on no other.
func (s *Starts) Suspects(namespace, program, host string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	suspect, found := s.suspects[customersProgram{namespace, program}]
	return found && suspect == host
}

// lookAtRuns finds the hosts on which alone a program fails.
func (s *Starts) lookAtRuns(ctx context.Context) error {
	failures := map[customersProgram][]*nomadstate.Allocation{}
	hasInput := map[customersProgram]bool{}
	for _, a := range s.State.FailedRuns() {
		_, done := s.judged[a.ID]
		if done || time.Since(a.ModifyTime) > proofWithin {
			continue
		}
		spec, err := s.State.Spec(ctx, s.State.Job(a.Job()))
		if err != nil {
			return err
		}
		if spec.Program != "" && a.CreateIndex > spec.Index { // else the job has changed since that run
			key := customersProgram{a.Namespace, spec.Program}
			failures[key] = append(failures[key], a)
			hasInput[key] = hasInput[key] || spec.HasInput
		}
	}

	suspects := map[customersProgram]string{}
	for key, failed := range failures {
		node := failed[0].NodeID
		elsewhere := slices.ContainsFunc(failed, func(a *nomadstate.Allocation) bool { return a.NodeID != node })
		if len(failed) < suspectAfter || elsewhere {
			continue
		}
		host, err := s.judgeRuns(ctx, key, failed, hasInput[key])
		if err != nil {
			return err
		}
		if host != "" {
			suspects[key] = host
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspects = suspects
	return nil
}

// judgeRuns decides about a program's failures on one host. It returns the host if the program has still to be tried elsewhere.
// The failures of a program with input count against no host, since its customer may have fixed the input.
func (s *Starts) judgeRuns(ctx context.Context, key customersProgram, failed []*nomadstate.Allocation, hasInput bool) (suspect string, _ error) {
	first := slices.MinFunc(failed, func(a, b *nomadstate.Allocation) int { return a.CreateTime.Compare(b.CreateTime) })
	successes, err := s.successesAfter(ctx, key, first.CreateIndex)
	if err != nil {
		return "", err
	}
	host, _ := s.State.HostOf(first.NodeID)
	if len(successes) == 0 {
		return host, nil
	}
	workedThere := slices.ContainsFunc(successes, func(a *nomadstate.Allocation) bool { return a.NodeID == first.NodeID })

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range failed {
		s.judged[a.ID] = a.ModifyTime
		if host != "" && !workedThere && !hasInput {
			s.shunned[customerAndHost{key.namespace, host}] = time.Now()
			s.proved = append(s.proved, FailedStart{Alloc: a.ID, Namespace: a.Namespace, Node: a.NodeID, Host: host, Ran: true, At: a.ModifyTime})
		}
	}
	return "", nil
}

// successesAfter returns a program's successful runs that were placed after a Raft index of Nomad.
func (s *Starts) successesAfter(ctx context.Context, key customersProgram, index uint64) (successes []*nomadstate.Allocation, _ error) {
	for _, job := range s.State.Jobs(key.namespace) {
		for _, a := range s.State.AllocationsOfJob(job.JobID) {
			if a.Outcome != nomadstate.Succeeded || a.CreateIndex <= index {
				continue
			}
			spec, err := s.State.Spec(ctx, job)
			if err != nil {
				return nil, err
			}
			if spec.Program == key.program && a.CreateIndex > spec.Index {
				successes = append(successes, a)
			}
		}
	}
	return successes, nil
}
