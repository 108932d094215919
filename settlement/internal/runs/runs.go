// Package runs keeps a record of each job that `joule run` submits: how it ended, on which hosts it ran, and what it cost.
//
// A record is derived from Nomad's job and allocations and from the ledger's leases, and is stored as a Nomad
// variable. It so outlives Nomad's garbage collection, and is in the region's backups. Any server brings records up
// to date before it reads them, and the leader does so for those that nobody reads.
package runs

import (
	"cmp"
	"context"
	"log/slog"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// jobsPerPage bounds an answer that has the runs' jobs.
	jobsPerPage = 20
	// listTimeout is how long a reader waits for Nomad.
	listTimeout = time.Minute
)

// Ledger is the ledger on the Raft log.
type Ledger interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
}

// Records is safe for concurrent use. Its errors wrap nomad.ErrForbidden or nomad.ErrUnreachable, or are the ledger's.
type Records struct {
	// Explain gives the runs that wait for their turn their places and reasons. It may be nil, and must be set before any call.
	Explain func(ctx context.Context, namespace string, runs []*joulev1.Run)

	store  store
	nomad  *api.Client
	ledger Ledger
	log    *slog.Logger

	mu       sync.Mutex
	seen     map[string]map[string]seenJob // by namespace and name
	jobless  map[string]joblessRuns        // by namespace
	limiters map[string]*rate.Limiter      // of reports, by allocation
}

// New returns the records in a Nomad.
func New(client *api.Client, l Ledger, log *slog.Logger) *Records {
	return &Records{store: store{nomad: client}, nomad: client, ledger: l, log: log, seen: map[string]map[string]seenJob{}, jobless: map[string]joblessRuns{}}
}

// List returns a page of a namespace's runs. The request's page size must not be 0.
func (r *Records) List(ctx context.Context, namespace string, req *joulev1.ListRunsRequest) (*joulev1.ListRunsResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	jobs, err := r.sync(ctx, namespace)
	if err != nil {
		return nil, err
	}
	entries, err := r.find(ctx, namespace, req.Name)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(entries, func(a, b *api.VariableMetadata) int { return cmp.Compare(b.CreateIndex, a.CreateIndex) })
	if req.PageToken != 0 {
		entries = slices.DeleteFunc(entries, func(e *api.VariableMetadata) bool { return e.CreateIndex >= req.PageToken })
	}
	out := &joulev1.ListRunsResponse{}
	most := int(req.PageSize)
	if req.WithJob {
		most = min(most, jobsPerPage)
	}
	if len(entries) > most {
		entries = entries[:most]
		out.NextPageToken = entries[len(entries)-1].CreateIndex
	}
	out.Runs, err = r.read(ctx, entries, req.WithJob)
	writers := r.keepWriters(jobs)
	for _, run := range out.Runs {
		run.Detail = detailInQueue(run, writers) // not in the record, because it changes with other runs
	}
	if r.Explain != nil {
		r.Explain(ctx, namespace, out.Runs)
	}
	return out, err
}

// HasEnded reports whether the run of a dead job gets no further attempt.
func (r *Records) HasEnded(ctx context.Context, job nomad.JobID) (bool, error) {
	found, err := r.refresh(ctx, job, nil)
	return found.end != nil || found.settled, err
}

// find returns the records of a job. Failing that, it returns those with that label, or else those of labelled jobs
// that have the name after their slash.
func (r *Records) find(ctx context.Context, namespace, name string) ([]*api.VariableMetadata, error) {
	if name == "" {
		return r.store.list(ctx, namespace, recordsPath)
	}
	for _, prefix := range []string{jobPath(name), labelPath(name)} {
		entries, err := r.store.list(ctx, namespace, prefix)
		if err != nil || len(entries) > 0 {
			return entries, err
		}
	}
	entries, err := r.store.list(ctx, namespace, recordsPath)
	return slices.DeleteFunc(entries, func(e *api.VariableMetadata) bool { return path.Base(path.Dir(e.Path)) != hash(name) }), err
}

// read returns the runs with their charges as of now.
func (r *Records) read(ctx context.Context, entries []*api.VariableMetadata, withJob bool) (runs []*joulev1.Run, _ error) {
	for _, entry := range entries {
		rec, err := r.current(ctx, entry, len(entries) == 1)
		if err != nil {
			return nil, err
		}
		if rec == nil {
			continue
		}
		run := proto.CloneOf(rec.run)
		if withJob {
			run.NomadJob = rec.nomadJob()
		}
		runs = append(runs, run)
	}
	err := r.ledger.Read(ctx, func(l *ledger.Ledger) error {
		for _, run := range runs {
			updateCharges(l, run)
		}
		return nil
	})
	return runs, err
}

// current reads a record, and refreshes it where sync can't notice a change: if its job was purged while this server
// didn't look, or for a detail that comes from the task's events. It returns nil if the record is gone.
func (r *Records) current(ctx context.Context, entry *api.VariableMetadata, isWatched bool) (*record, error) {
	rec, err := r.store.get(ctx, entry)
	if err != nil || rec == nil || rec.settled {
		return rec, err
	}
	job := nomad.JobID{Namespace: entry.Namespace, ID: rec.run.Name}
	_, isListed := r.lastSeen(job)
	if isListed && !rec.mayHaveOldDetail(isWatched) {
		return rec, nil
	}
	if _, err := r.refresh(ctx, job, nil); err != nil {
		return nil, err
	}
	return r.store.fetch(ctx, entry.Namespace, entry.Path)
}
