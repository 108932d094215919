package nomadadmin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// probeJob has no task to place, so it costs no host and no customer anything.
	probeJob = "joule-probe"

	probeEvery   = 15 * time.Second
	probeRetry   = 2 * time.Second // after a failure
	probeTimeout = 10 * time.Second
	// A success counts for probeValid, which outlasts an election. The first one may take probeStart.
	probeValid = 40 * time.Second
	probeStart = 20 * time.Second
)

// Prober finds out whether Nomad takes a job and schedules it. It is safe for concurrent use.
type Prober struct {
	try func(context.Context) error

	mu         sync.Mutex
	validUntil time.Time
	err        error // of the last try
}

// NewProber returns a prober that does nothing until Run.
func NewProber(client *nomad.Client) *Prober {
	return newProber(func(ctx context.Context) error { return probe(ctx, client) })
}

func newProber(try func(context.Context) error) *Prober {
	return &Prober{try: try, validUntil: time.Now().Add(probeStart)}
}

// Err returns nil if a probe has succeeded lately. It asks nobody.
func (p *Prober) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case time.Now().Before(p.validUntil):
		return nil
	case p.err == nil:
		return errors.New("the probe has no recent result")
	}
	return p.err
}

// Run probes until ctx ends.
func (p *Prober) Run(ctx context.Context) {
	for {
		pause := probeEvery
		if !p.tryOnce(ctx) {
			pause = probeRetry
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

func (p *Prober) tryOnce(ctx context.Context) (succeeded bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := p.try(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	if err == nil {
		p.validUntil = time.Now().Add(probeValid)
	}
	return err == nil
}

// probe uses the namespace of hosts' test tasks if the server's token is limited. Without that
// namespace, such a token can only show that Nomad's leader answers.
func probe(ctx context.Context, client *nomad.Client) error {
	err := schedule(ctx, client.API(), api.DefaultNamespace)
	if !hasStatus(err, http.StatusForbidden) {
		return err
	}
	if _, _, err := client.API().Namespaces().Info(nomad.TestCustomer, query(ctx)); err != nil {
		return client.Ping(ctx)
	}
	err = schedule(ctx, client.API(), nomad.TestCustomer)
	if hasStatus(err, http.StatusForbidden) {
		return client.Ping(ctx)
	}
	return err
}

func hasStatus(err error, status int) bool {
	answer, ok := errors.AsType[api.UnexpectedResponseError](err)
	return ok && answer.StatusCode() == status
}

// schedule submits the job, and waits until a scheduler has evaluated it. It is a service, since Nomad
// keeps a batch job's evaluations for a day instead of an hour.
func schedule(ctx context.Context, client *api.Client, namespace string) error {
	job := &api.Job{ID: new(probeJob), Type: new(api.JobTypeService), Namespace: &namespace, Datacenters: []string{"*"}}
	job.AddTaskGroup(api.NewTaskGroup("probe", 0).AddTask(api.NewTask("probe", "joule")))
	submitted, _, err := client.Jobs().Register(job, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx))
	if err != nil {
		return fmt.Errorf("it takes no job: %w", err)
	}
	q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	for {
		eval, meta, err := client.Evaluations().Info(submitted.EvalID, q)
		if err != nil {
			return fmt.Errorf("it takes a job, but doesn't schedule it: %w", err)
		}
		switch eval.Status {
		case api.EvalStatusComplete, api.EvalStatusCancelled: // once another server's probe has been scheduled
			return nil
		case api.EvalStatusFailed:
			return fmt.Errorf("its scheduler fails: %s", eval.StatusDescription)
		}
		q.WaitIndex = meta.LastIndex
	}
}
