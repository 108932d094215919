package market

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// roundEvery is the shortest time between two looks at the jobs that wait.
	roundEvery = 500 * time.Millisecond
	// waitMax is the longest time between two looks at a job that stays blocked.
	waitMax = 15 * time.Second
	// retryAfter leaves a failed start to its `joule run` first, which retries at once.
	retryAfter = 3 * time.Second
	// retryWithin is the age from which a failed start is left alone.
	retryWithin = 5 * time.Minute
	// refreshEvery is how often each service's shortlist is checked.
	refreshEvery = 10 * time.Minute
)

// Steering is the leader's duty of renewing shortlists.
type Steering struct {
	Market *Market
	// Managed returns nil if this server may change customers' jobs.
	Managed func(context.Context) error

	blocked   map[string]*backoff // by evaluation
	retried   map[string]bool     // by allocation
	refreshed time.Time
	toRefresh []nomad.JobID
}

type backoff struct {
	wait time.Duration
	next time.Time

	spoiled int // how many hosts and images had failed the customer at the last look
}

// Run renews shortlists until ctx ends.
func (s *Steering) Run(ctx context.Context) {
	s.blocked, s.retried, s.refreshed, s.toRefresh = map[string]*backoff{}, map[string]bool{}, time.Now(), nil
	logged := ""
	for pause := roundEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if s.Managed(ctx) != nil {
			pause = waitMax // package tenants reports it
			continue
		}
		pause = roundEvery
		err := s.Market.state.SyncIfOlder(ctx, viewAgeMax)
		if err == nil {
			err = errors.Join(s.unblock(ctx, s.Market.state.Blocked()), s.retry(ctx), s.refresh(ctx))
		}
		if err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			s.Market.log.WarnContext(ctx, "can't renew a job's shortlist", "error", err)
		}
	}
}

func (s *Steering) unblock(ctx context.Context, evals []*api.Evaluation) (err error) {
	spoiled, retriedAt := s.countSpoiled(), time.Now()
	still := map[string]*backoff{}
	all := len(evals)
	evals = slices.DeleteFunc(evals, func(e *api.Evaluation) bool { return s.isHeld(ctx, e) })
	runsWait := len(evals) < all
	for _, eval := range evals {
		b := s.blocked[eval.ID]
		if b == nil {
			b = &backoff{}
		}
		still[eval.ID] = b
		hasNews := spoiled[eval.Namespace] > b.spoiled
		b.spoiled = spoiled[eval.Namespace]
		if time.Now().Before(b.next) && !hasNews {
			continue
		}
		b.wait = min(max(2*b.wait, roundEvery), waitMax)
		b.next = time.Now().Add(b.wait)
		err = errors.Join(err, s.Market.renew(ctx, nomad.JobID{Namespace: eval.Namespace, ID: eval.JobID}, func(job *storedJob, g *groupState, nodes []*nomad.Node) (bool, error) {
			if eval.CreateIndex < *job.JobModifyIndex { // Nomad has yet to look at the newest version
				return false, nil
			}
			isNewer := func(a *api.AllocationListStub) bool { return a.CreateIndex > eval.CreateIndex }
			if g.isBatch && slices.ContainsFunc(job.allocs, isNewer) { // it was placed meanwhile, and may have ended
				return false, nil
			}
			changed, err := s.Market.reconsider(job, g, nodes)
			if changed || err != nil {
				return changed, err
			}
			changed, err = s.Market.unblock(g, nodes)
			if changed || err != nil || !runsWait {
				return changed, err
			}
			return s.Market.listBusyHosts(g, nodes)
		}))
		if time.Since(retriedAt) >= roundEvery { // a run's failed start can't wait for a long queue
			err = errors.Join(err, s.retry(ctx))
			retriedAt = time.Now()
		}
	}
	s.blocked = still
	return err
}

func (s *Steering) isHeld(ctx context.Context, e *api.Evaluation) bool {
	state := s.Market.state
	spec, err := state.Spec(ctx, state.Job(nomad.JobID{Namespace: e.Namespace, ID: e.JobID}))
	return err == nil && spec.IsHeld()
}

// countSpoiled counts each namespace's pairs of a host and an image that has failed there. Only a new pair is news for waiting jobs.
func (s *Steering) countSpoiled() map[string]int {
	counts, seen := map[string]int{}, map[[3]string]bool{}
	for _, a := range s.Market.state.Spoiled(api.AllNamespacesNamespace) {
		pair := [3]string{a.Namespace, a.NodeID, a.StartFailure.Images}
		if !seen[pair] {
			seen[pair] = true
			counts[a.Namespace]++
		}
	}
	return counts
}

func (s *Steering) retry(ctx context.Context) (err error) {
	listed := map[string]bool{}
	for _, failed := range s.Market.state.FailedStarts() {
		listed[failed.ID] = true
		age := time.Since(failed.StartFailure.At)
		if s.retried[failed.ID] || age < retryAfter || age > retryWithin || failed.StartFailure.Code.Fault() == startcode.Customer {
			continue
		}
		failure := s.Market.renew(ctx, failed.Job(), func(job *storedJob, g *groupState, nodes []*nomad.Node) (bool, error) {
			return s.Market.retry(job, g, nodes, failed.ID)
		})
		s.retried[failed.ID] = failure == nil
		err = errors.Join(err, failure)
	}
	maps.DeleteFunc(s.retried, func(id string, _ bool) bool { return !listed[id] })
	return err
}

// refreshesPerRound keeps a pass over all services from delaying the jobs that wait.
const refreshesPerRound = 10

func (s *Steering) refresh(ctx context.Context) (err error) {
	if len(s.toRefresh) == 0 && time.Since(s.refreshed) > refreshEvery {
		s.refreshed = time.Now()
		for _, job := range s.Market.state.Jobs(api.AllNamespacesNamespace) {
			if job.Type == api.JobTypeService || s.startsLocatedRuns(ctx, job) {
				s.toRefresh = append(s.toRefresh, job.JobID)
			}
		}
	}
	n := min(len(s.toRefresh), refreshesPerRound)
	for _, key := range s.toRefresh[:n] {
		err = errors.Join(err, s.Market.renew(ctx, key, s.Market.refresh))
	}
	s.toRefresh = s.toRefresh[n:]
	return err
}

func (s *Steering) startsLocatedRuns(ctx context.Context, job *nomadstate.Job) bool {
	if !job.IsLive() {
		return false
	}
	spec, err := s.Market.state.Spec(ctx, job)
	return err == nil && spec.Located
}
