package tenants

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Enforce is a duty of the leader. It holds jobs to the rules whether they came through Joule or with a
// Nomad token, until ctx ends.
func (t *Tenants) Enforce(ctx context.Context) {
	e := &enforcer{Tenants: t}
	var rounds sync.WaitGroup
	rounds.Go(func() { t.repeat(ctx, "can't set customers up in Nomad", t.repair) })
	rounds.Go(func() { t.repeat(ctx, "can't stop jobs that don't pay", e.round) })
	rounds.Wait()
}

type enforcer struct {
	*Tenants
	judged time.Time // the survey that the last round acted on
}

func (e *enforcer) round(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := e.Managed(ctx); errors.Is(err, ErrNotManaged) {
		return nil // Alerts says so
	} else if err != nil {
		return err
	}
	suspendedErr := e.stopSuspended(ctx)
	idleErr := e.stopIdle(ctx)
	return errors.Join(suspendedErr, idleErr)
}

// stopSuspended stops the jobs of suspended and closed customers.
func (e *enforcer) stopSuspended(ctx context.Context) error {
	barred, err := e.customers()
	if err != nil {
		return err
	}
	maps.DeleteFunc(barred, func(_ string, c ledger.Customer) bool { return c.Status == ledger.CustomerActive })
	if len(barred) == 0 {
		return nil
	}
	jobs, err := e.liveJobs(ctx, api.AllNamespacesNamespace)
	errs := []error{err}
	for _, job := range jobs {
		if c, found := barred[job.Namespace]; found {
			errs = append(errs, e.stopJob(ctx, jobKey{job.Namespace, job.ID}, "its customer is "+c.Status.String()))
		}
	}
	return errors.Join(errs...)
}

// stopIdle stops the allocations that have been unpaid for too long. The cause may be their host, so Nomad may
// replace them. A job that stays unpaid all the same is stopped.
func (e *enforcer) stopIdle(ctx context.Context) error {
	idle, at := e.watch.last()
	if !at.After(e.judged) || time.Since(at) > 2*pauseMax {
		return nil
	}
	e.judged = at
	var errs []error
	for _, job := range idle {
		stopJobs := map[string]bool{} // the job and its unpaid runs
		for _, a := range job.allocs {
			switch {
			case a.stopping():
			case job.mustStop(e.UnpaidLimit) && a.unpaidFor >= e.UnpaidLimit/10: // a job that was repaired gets time to start
				stopJobs[job.id], stopJobs[a.JobID] = true, true
			case a.unpaidFor >= e.UnpaidLimit:
				errs = append(errs, e.stopAllocation(ctx, job, a.ID))
			}
		}
		for id := range stopJobs {
			why := fmt.Sprintf("it held room for %s without running tasks that pay for it", durations.Rough(job.mostlyUnpaid))
			errs = append(errs, e.stopJob(ctx, jobKey{job.namespace, id}, why))
		}
	}
	return errors.Join(errs...)
}

func (e *enforcer) stopAllocation(ctx context.Context, job *idleJob, id string) error {
	e.log.WarnContext(ctx, "stopping an allocation that holds room without paying", "customer", job.customer, "job", job.id, "allocation", id)
	q := query(ctx, job.namespace)
	q.Params = map[string]string{"no_shutdown_delay": "true"}
	if _, err := e.nomad.Allocations().Stop(&api.Allocation{ID: id}, q); err != nil {
		return fmt.Errorf("stop allocation %s: %w", id, err)
	}
	return nil
}

// stopJob stops a job. It leaves the reason as a scaling event, which `nomad job scaling-events -verbose` shows.
func (e *enforcer) stopJob(ctx context.Context, key jobKey, why string) error {
	e.log.WarnContext(ctx, "stopping a job", "job", key.String(), "why", why)
	if job, _, err := e.nomad.Jobs().Info(key.id, query(ctx, key.namespace)); err == nil && len(job.TaskGroups) > 0 {
		// The job is stopped whether or not Nomad takes the note.
		_, _, _ = e.nomad.Jobs().Scale(key.id, *job.TaskGroups[0].Name, nil, "Joule stopped the job: "+why, true, nil, write(ctx, key.namespace))
	}
	if _, _, err := e.nomad.Jobs().DeregisterOpts(key.id, &api.DeregisterOptions{NoShutdownDelay: true}, write(ctx, key.namespace)); err != nil {
		return fmt.Errorf("stop job %s: %w", key, err)
	}
	return nil
}
