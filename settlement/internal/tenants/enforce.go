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
	"github.com/joulecloud/joule/settlement/nomad"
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

	due map[jobKey]time.Duration // each job's mostlyUnpaid when it was first found due to be stopped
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
	idleErr := e.survey(ctx) // a task may have begun to pay since the last one
	if idleErr == nil {
		idleErr = e.stopIdle(ctx)
	}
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
	if err := e.State.Sync(ctx); err != nil {
		return err
	}
	var errs []error
	for namespace, c := range barred {
		for _, job := range e.State.Jobs(namespace) {
			if job.IsLive() {
				errs = append(errs, e.stopJob(ctx, jobKey{namespace, job.ID}, "its customer is "+c.Status.String()))
			}
		}
	}
	return errors.Join(errs...)
}

// stopIdle stops the allocations that have been unpaid for too long. The cause may be their host, so Nomad may
// replace them. A job that stays unpaid all the same loses its room. If it has just been changed, it gets a tenth
// of the limit to start, once.
func (e *enforcer) stopIdle(ctx context.Context) error {
	idle, at := e.watch.last()
	if !at.After(e.judged) || time.Since(at) > 2*pauseMax {
		return nil
	}
	e.judged = at
	due := map[jobKey]time.Duration{}
	var errs []error
	for _, job := range idle {
		if !job.mustStop(e.UnpaidLimit) {
			errs = append(errs, e.replaceUnpaid(ctx, job, job.allocs))
			continue
		}
		since, wasDue := e.due[job.jobKey]
		if !wasDue {
			since = job.mostlyUnpaid
		}
		if job.mayHaveBeenRepaired(e.UnpaidLimit/10) && job.mostlyUnpaid-since < e.UnpaidLimit/10 {
			due[job.jobKey] = since
			continue
		}
		errs = append(errs, e.free(ctx, job))
	}
	e.due = due
	return errors.Join(errs...)
}

// replaceUnpaid stops those of the allocations that have been unpaid for too long.
func (e *enforcer) replaceUnpaid(ctx context.Context, job *idleJob, allocs []idleAlloc) error {
	var errs []error
	for _, a := range allocs {
		if !a.Stopping() && !a.spared && a.unpaidFor >= e.UnpaidLimit {
			errs = append(errs, e.stopAllocation(ctx, job, a.ID))
		}
	}
	return errors.Join(errs...)
}

// free takes a job's unpaid room away permanently, as far as that stops no allocation that is spared. It stops
// the job and its runs, or else empties groups. Nomad can't shrink a group without choosing what ends.
func (e *enforcer) free(ctx context.Context, job *idleJob) error {
	runs := map[string]bool{}
	groups := map[runGroup]bool{}
	var rest []idleAlloc
	for _, a := range job.allocs {
		group := runGroup{a.JobID, a.TaskGroup}
		switch {
		case a.Stopping():
		case !job.sparesRun(a.JobID):
			runs[a.JobID] = true
		case !job.spared[group]:
			groups[group] = true
		default:
			rest = append(rest, a)
		}
	}
	if len(runs) > 0 && !job.sparesRun(job.id) {
		runs[job.id] = true
	}
	why := fmt.Sprintf("it held room for %s without running tasks that pay for it", durations.Rough(job.mostlyUnpaid))
	errs := []error{e.replaceUnpaid(ctx, job, rest)}
	for run := range runs {
		errs = append(errs, e.stopJob(ctx, jobKey{job.namespace, run}, why))
	}
	for group := range groups {
		errs = append(errs, e.emptyGroup(ctx, jobKey{job.namespace, group.run}, group.group, why))
	}
	return errors.Join(errs...)
}

// emptyGroup sets a group's count to 0. It registers the job again, since a deployment or the
// group's scaling block would make Nomad refuse to scale it.
func (e *enforcer) emptyGroup(ctx context.Context, key jobKey, name, why string) error {
	job, _, err := e.nomad.Jobs().Info(key.id, query(ctx, key.namespace))
	if err != nil {
		return fmt.Errorf("read job %s: %w", key, err)
	}
	group := job.LookupTaskGroup(name)
	if group == nil || *group.Count == 0 {
		return nil
	}
	e.log.WarnContext(ctx, "stopping a group", "job", key.String(), "group", name, "why", why)
	_, _, _ = e.nomad.Jobs().Scale(key.id, name, nil, "Joule stopped the group: "+why, true, nil, write(ctx, key.namespace)) // only a note
	group.Count, group.Scaling = new(0), nil
	if _, _, err := e.nomad.Jobs().EnforceRegister(job, *job.JobModifyIndex, write(ctx, key.namespace)); err != nil {
		return fmt.Errorf("stop group %s of job %s: %w", name, key, err)
	}
	return nil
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

// StopJob stops a job for another duty of the leader, if the servers may change customers' jobs.
func (t *Tenants) StopJob(ctx context.Context, job nomad.JobID, why string) error {
	if errors.Is(t.Managed(ctx), ErrNotManaged) {
		return nil // Alerts says so
	}
	return (&enforcer{Tenants: t}).stopJob(ctx, jobKey{job.Namespace, job.ID}, why)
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
