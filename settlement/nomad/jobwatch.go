package nomad

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/hashicorp/nomad/api"
)

// JobWatch follows Nomad's service jobs. It isn't safe for concurrent use.
type JobWatch struct {
	c     *Client
	index uint64
	jobs  map[jobName]watchedJob
}

type jobName struct{ namespace, id string }

type watchedJob struct {
	index  uint64
	groups []Group
}

// watchWait is how long Nomad may hold a question back while no job changes.
const watchWait = 10 * time.Second

// WatchJobs returns a watch that has asked nothing yet.
func (c *Client) WatchJobs() *JobWatch { return &JobWatch{c: c} }

// Next waits until a job may have changed, and returns all groups that have a service, without
// their Numbers. It reads only those jobs whole that have changed.
func (w *JobWatch) Next(ctx context.Context) ([]Group, error) {
	listCtx, cancel := context.WithTimeout(ctx, watchWait+w.c.timeout)
	defer cancel()
	opts := &api.QueryOptions{Namespace: api.AllNamespacesNamespace, Filter: `Type == "service"`, WaitIndex: w.index, WaitTime: watchWait}
	stubs, meta, err := w.c.api.Jobs().List(opts.WithContext(listCtx))
	if err != nil {
		w.index = 0
		if statusOf(err) == http.StatusForbidden {
			return nil, errors.New(`nomad refuses: the token's ACL policy must have the capability "list-jobs" in the customers' namespaces`)
		}
		return nil, callError(err, "list jobs")
	}
	var all []Group
	jobs := make(map[jobName]watchedJob, len(stubs))
	for _, s := range stubs {
		if s.Stop {
			continue
		}
		name := jobName{s.Namespace, s.ID}
		j := w.jobs[name]
		if j.index != s.JobModifyIndex {
			j.index = s.JobModifyIndex
			if j.groups, err = w.servingGroups(ctx, name); err != nil {
				return nil, err
			}
		}
		jobs[name], all = j, append(all, j.groups...)
	}
	w.index, w.jobs = meta.LastIndex, jobs
	return all, nil
}

func (w *JobWatch) servingGroups(ctx context.Context, name jobName) (groups []Group, _ error) {
	ctx, cancel := context.WithTimeout(ctx, w.c.timeout)
	defer cancel()
	j, _, err := w.c.api.Jobs().Info(name.id, (&api.QueryOptions{Namespace: name.namespace}).WithContext(ctx))
	if status := statusOf(err); status == http.StatusNotFound || status == http.StatusForbidden {
		return nil, nil
	}
	if err != nil {
		return nil, callError(err, "job "+name.id)
	}
	return ServingGroups(j), nil
}

// ServingGroups returns a job's groups that have a service, without their Numbers.
func ServingGroups(j *api.Job) (groups []Group) {
	name := jobName{valueOr(j.Namespace, ""), valueOr(j.ID, "")}
	for _, g := range j.TaskGroups {
		// A job with bad terms has no service. Its tasks' events say what is wrong.
		if read, err := readGroup(j, g, name); err == nil && read != nil && read.Serves != nil {
			groups = append(groups, *read)
		}
	}
	return groups
}
