package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	pollEvery   = 200 * time.Millisecond
	callTimeout = 30 * time.Second
	// stopWait is how long a stopped task may take to end and hand over its last output.
	stopWait = killTimeout + 5*time.Second
)

// Runner runs jobs on a Nomad cluster.
type Runner struct {
	Events *events.Stream // may be nil

	nomad     *api.Client
	namespace string // of jobs without one
	in        io.Reader
	out, err  io.Writer // the command's output; status lines go to err as well
}

// New returns a runner that finds Nomad by the same environment variables as the nomad CLI.
func New(in io.Reader, out, err io.Writer) (*Runner, error) {
	return NewAt(api.DefaultConfig(), in, out, err)
}

// NewAt returns a runner for the API that cfg names.
func NewAt(cfg *api.Config, in io.Reader, out, err io.Writer) (*Runner, error) {
	client, cerr := api.NewClient(cfg)
	if cerr != nil {
		return nil, fmt.Errorf("NOMAD_ADDR: %w", cerr)
	}
	return &Runner{nomad: client, namespace: cmp.Or(cfg.Namespace, "default"), in: in, out: out, err: err}, nil
}

// Close ends its connections.
func (r *Runner) Close() { r.nomad.Close() }

// submission is one run's job at Nomad. Earlier and later runs may have the same name.
type submission struct {
	nomad *api.Client
	spec  *Spec
	needs nomad.RunNeeds
	name  string
	runID string // in the job's metadata
	index uint64 // Nomad's, at the registration: this run's allocations come after it

	warnings string // of the registration
}

// Submit registers the job without waiting for it, and returns its name.
func (r *Runner) Submit(ctx context.Context, s *Spec) (name string, err error) {
	sub, err := r.submit(ctx, s)
	if err != nil {
		return "", err
	}
	if sub.warnings != "" { // nobody follows the run, so this is the only chance to say that no host fits
		_, _ = fmt.Fprintln(r.err, output.Clean(strings.Join(strings.Fields(sub.warnings), " ")))
	}
	return sub.name, nil
}

func (r *Runner) submit(ctx context.Context, s *Spec) (*submission, error) {
	s.Namespace = cmp.Or(s.Namespace, r.namespace)
	r.settleInput(ctx, s)
	r.settleNetwork(ctx, s)
	j := s.Job()
	r.preferSavingHosts(ctx, s, j)
	sub := &submission{nomad: r.nomad, spec: s, needs: nomad.NeedsOfRun(j), name: *j.ID, runID: j.Meta[runMeta]}
	asking, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	old, _, err := r.nomad.Jobs().Info(sub.name, sub.queryOptions(asking))
	// With the index, Nomad refuses the second of two runs that take one name at once.
	opts := &api.RegisterOptions{EnforceIndex: err == nil || httpStatus(err) == http.StatusNotFound}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err == nil && !*old.Stop && *old.Status != "dead":
		return nil, fmt.Errorf("job %q is already running in namespace %q: omit --name, or stop the job", sub.name, s.Namespace)
	case err == nil:
		opts.ModifyIndex = *old.JobModifyIndex
	}
	// Ctrl-C doesn't cancel this call: Nomad might register a job that nobody stops.
	registering, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	resp, _, err := r.nomad.Jobs().RegisterOpts(j, opts, sub.writeOptions(registering))
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok && isAdmissionRefusal(answer.StatusCode()) {
		return nil, failure(exitCantBegin, "%s", answer.Body())
	}
	if err != nil {
		return nil, fmt.Errorf("submit the job to Nomad: %w", err)
	}
	sub.index, sub.warnings = resp.JobModifyIndex, resp.Warnings
	r.Events.Emit(events.Submitted, events.Fields{"job": sub.name})
	if s.Env[jobspec.FunctionFactsVariable] != "" {
		r.Events.Emit(events.Function, events.Fields{"run_id": sub.runID})
	}
	return sub, nil
}

// unplaced returns why no host fits a job. It returns nothing if a host fits, also one that is full.
func (r *Runner) unplaced(ctx context.Context, job *api.Job) (map[string]*api.AllocationMetric, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	plan, _, err := r.nomad.Jobs().Plan(job, false, (&api.WriteOptions{Namespace: *job.Namespace}).WithContext(ctx))
	if err != nil || lacksOnlyRoom(plan.FailedTGAllocs) {
		return nil, err
	}
	return plan.FailedTGAllocs, nil
}

// preferSavingHosts keeps a run on the hosts that save /out with a checkpoint, unless only older ones fit.
func (r *Runner) preferSavingHosts(ctx context.Context, s *Spec, job *api.Job) {
	if s.Out == "" || s.Checkpoint == "" {
		return
	}
	task := job.TaskGroups[0].Tasks[0]
	without := task.Constraints
	task.Constrain(jobspec.Require("saves_out", ">=", "1"))
	if why, _ := r.unplaced(ctx, job); len(why) == 0 { // the registration reports an error
		return
	}
	with := task.Constraints
	task.Constraints = without
	if why, err := r.unplaced(ctx, job); err != nil || len(why) > 0 { // it waits either way
		task.Constraints = with
		return
	}
	_, _ = fmt.Fprintln(r.err, "the hosts that fit are too old to save /out with a checkpoint, so /out starts empty if the run moves")
}

// settleInput takes a local directory from its snapshot, unless no host fits that can fall back to a direct copy.
func (r *Runner) settleInput(ctx context.Context, s *Spec) {
	if !s.hasInputSnapshot() {
		return
	}
	trial := *s
	if s.NetworkOptional {
		trial.Network = ""
	}
	if why, _ := r.unplaced(ctx, trial.Job()); len(why) == 0 { // the registration reports an error
		return
	}
	s.Mounts = slices.DeleteFunc(slices.Clone(s.Mounts), volume.Mount.IsIn)
}

// settleNetwork gives up an optional bridge network if that is all that keeps the run from a host, and says so.
func (r *Runner) settleNetwork(ctx context.Context, s *Spec) {
	if !s.NetworkOptional {
		return
	}
	withBridge, _ := r.unplaced(ctx, s.Job()) // the registration reports an error
	if len(withBridge) == 0 {
		return
	}
	if !noHostHasBridge(withBridge) {
		plain := *s
		plain.Network = ""
		if without, err := r.unplaced(ctx, plain.Job()); err != nil || len(without) > 0 { // it waits either way
			return
		}
	}
	s.Network = ""
	_, _ = fmt.Fprintln(r.err, "no host that fits can make a bridge network, so the command may have no internet; --network bridge requires one")
}

// noHostHasBridge reports whether Nomad ruled out every host for its lack of a bridge network.
func noHostHasBridge(unplaced map[string]*api.AllocationMetric) bool {
	const likeAnother = "computed class ineligible" // Nomad doesn't check a node that equals one which it ruled out
	found := false
	for _, metric := range unplaced {
		for constraint := range metric.ConstraintFiltered {
			isBridge := strings.HasPrefix(constraint, bridgeAttribute)
			if !isBridge && constraint != likeAnother {
				return false
			}
			found = found || isBridge
		}
	}
	return found
}

// Run submits the job and follows it to its end. It returns the command's exit code if the
// command ended by itself and everything arrived. Otherwise it stops the job and returns an
// error: ctx's cause, if ctx ended.
func (r *Runner) Run(ctx context.Context, s *Spec) (exit int, err error) {
	if err := s.prepareDirs(); err != nil {
		return 0, &Error{exitInvalid, err}
	}
	began := time.Now().Round(0)
	sub, err := r.submit(ctx, s)
	if err != nil {
		return 0, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	// The follower outlives ctx, to fetch what the command writes while it is stopped.
	following, leave := context.WithCancel(context.WithoutCancel(ctx))
	defer leave()
	f := &follower{submission: sub, began: began, abort: abort, stdin: r.in, events: r.Events, local: cmp.Or(s.Local, &localdirs.Record{Run: localdirs.NewRun("", s.Out)}),
		stdout: newSpool(following, r.out, func(err error) { abort(writeError("standard output", err)) }),
		stderr: newSpool(following, r.err, func(err error) { abort(writeError("standard error", err)) })}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		exit, err = f.run(following)
	}()
	var stopErr error
	select {
	case <-ended:
		if err != nil {
			stopErr = sub.stop(following)
		}
	case <-ctx.Done():
		if stopErr = sub.stop(following); stopErr != nil {
			leave()
		}
		defer time.AfterFunc(stopWait, leave).Stop()
		<-ended
	}
	// A slow reader has all the time it needs, but only a second once the run is aborted.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, leave) })()
	f.stdout.close()
	f.stderr.close()
	err = errors.Join(cmp.Or(context.Cause(ctx), err), stopErr)
	if ctx.Err() != nil && f.attempt != nil { // the cause has replaced the attempt's error
		err = errors.Join(err, f.attempt.filesErr)
	}
	return exit, err
}

// stop stops the job, unless it is stopped already or another run has taken its name.
func (s *submission) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for {
		_, withdrawn, err := s.current(ctx)
		if err == nil && withdrawn == "" {
			_, _, err = s.nomad.Jobs().Deregister(s.name, false, s.writeOptions(ctx))
		}
		if err == nil {
			return nil
		}
		if forbidden(err) || !sleep.For(ctx, time.Second) {
			return fmt.Errorf("the job may still run and be billed; `joule stop %s` stops it: %w", s.name, err)
		}
	}
}

// current fetches the job. If it was removed, replaced or stopped, withdrawn says which.
func (s *submission) current(ctx context.Context) (j *api.Job, withdrawn string, err error) {
	j, _, err = s.nomad.Jobs().Info(s.name, s.queryOptions(ctx))
	switch {
	case httpStatus(err) == http.StatusNotFound:
		return nil, "its job was removed from Nomad", nil
	case err != nil:
		return nil, "", err
	case j.Meta[runMeta] != s.runID:
		return nil, "another job took its name", nil
	case *j.Stop:
		return nil, "somebody stopped its job in Nomad", nil
	}
	return j, "", nil
}

func (s *submission) queryOptions(ctx context.Context) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: s.spec.Namespace}).WithContext(ctx)
}

func (s *submission) writeOptions(ctx context.Context) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: s.spec.Namespace}).WithContext(ctx)
}
