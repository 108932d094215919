package nomadstate

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// Jobs returns the jobs that haven't been stopped, in one namespace or with "*" in all.
func (m *Mirror) Jobs(namespace string) []*Job {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return inNamespace(m.store.jobs, namespace)
}

// Job returns a job; nil if Nomad has none of that name, or it was stopped.
func (m *Mirror) Job(id nomad.JobID) *Job {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.store.jobs[id.Namespace][id.ID]
}

// Spec returns a job's definition. It asks Nomad once if no event has brought it. It is empty if job is
// nil, or has been purged meanwhile.
func (m *Mirror) Spec(ctx context.Context, job *Job) (*Spec, error) {
	if job == nil {
		return &Spec{}, nil
	}
	if job.spec != nil {
		return job.spec, nil
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	q := &api.QueryOptions{Namespace: job.Namespace}
	whole, _, err := m.client.API().Jobs().Info(job.ID, q.WithContext(ctx))
	if statusOf(err) == http.StatusNotFound {
		return &Spec{}, nil
	}
	if err != nil {
		return nil, wrap(err, "job "+job.ID)
	}
	read := jobOf(whole)

	m.mu.Lock()
	defer m.mu.Unlock()
	if now := m.store.jobs[job.Namespace][job.ID]; now != nil && now.version == read.version {
		withSpec := *now
		withSpec.spec = read.spec
		m.store.jobs.put(job.Namespace, job.ID, &withSpec)
	}
	return read.spec, nil
}

// serviceWaitMax is how long ServiceWatch.Next waits for a change.
const serviceWaitMax = 10 * time.Second

// ServiceWatch follows the groups that have a service. It isn't safe for concurrent use.
type ServiceWatch struct {
	mirror  *Mirror
	changed <-chan struct{} // nil: the next call doesn't wait
}

// WatchServices returns a watch whose first call doesn't wait.
func (m *Mirror) WatchServices() *ServiceWatch { return &ServiceWatch{mirror: m} }

// Next waits until a service job may have changed, and returns all groups that have a service.
func (w *ServiceWatch) Next(ctx context.Context) ([]nomad.Group, error) {
	if w.changed != nil {
		select {
		case <-w.changed:
		case <-time.After(serviceWaitMax):
		case <-ctx.Done():
		}
	}
	w.changed = nil
	m := w.mirror
	if err := m.SyncIfOlder(ctx, serviceWaitMax); err != nil {
		return nil, err
	}
	m.mu.RLock()
	changed := m.store.servicesChanged
	m.mu.RUnlock()

	var groups []nomad.Group
	for _, job := range m.Jobs(api.AllNamespacesNamespace) {
		if job.Type != api.JobTypeService {
			continue
		}
		spec, err := m.Spec(ctx, job)
		if errors.Is(err, nomad.ErrForbidden) { // a limited token may list more namespaces than it may read
			continue
		}
		if err != nil {
			return nil, err
		}
		groups = append(groups, spec.Services...)
	}
	w.changed = changed
	return groups, nil
}
