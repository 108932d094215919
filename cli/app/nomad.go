package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/refusal"
)

// Read calls Nomad's API with GET. It reports false if there is no such object.
func (c *Client) Read(ctx context.Context, path string, out any) (found bool, _ error) {
	err := c.get(ctx, path, out)
	if exitOf(err) == refusal.ExitNotFound {
		return false, nil
	}
	return err == nil, err
}

// Write calls Nomad's API with PUT.
func (c *Client) Write(ctx context.Context, path string, in, out any) error {
	return c.put(ctx, path, in, out)
}

// Delete calls Nomad's API with DELETE. It is no error if the object is gone already.
func (c *Client) Delete(ctx context.Context, path string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	_, err := c.nomad.Raw().Delete(path, nil, (&api.WriteOptions{}).WithContext(ctx))
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok && answer.StatusCode() == http.StatusNoContent {
		return nil
	}
	err = c.explain(err)
	if exitOf(err) == refusal.ExitNotFound {
		return nil
	}
	return err
}

// Parse has Nomad evaluate a job file.
func (c *Client) Parse(ctx context.Context, hcl []byte, variables map[string]string) (*api.Job, error) {
	return c.parse(ctx, hcl, variables)
}

// Session is a command in a running task.
type Session struct {
	Allocation, Task string
	Command          []string
	In               io.Reader
	Out, Err         io.Writer
	Sizes            <-chan api.TerminalSize // nil: it gets no terminal
}

// hangUpWait is how long a host may take to confirm that it has killed a command. Older hosts never do.
const hangUpWait = 5 * time.Second

// Exec runs a command in a task, and returns its exit code. If ctx ends first, the host kills the command.
func (c *Client) Exec(ctx context.Context, s Session) (int, error) {
	type result struct {
		exit int
		err  error
	}
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	sizes := make(chan api.TerminalSize)
	go passSizes(ctx, connected, s.Sizes, sizes)
	done := make(chan result, 1)
	go func() { // Exec ignores its context while it connects. Without a node's ID, it doesn't dial the host.
		exit, err := c.nomad.Allocations().Exec(connected, &api.Allocation{ID: s.Allocation}, s.Task, s.Sizes != nil, s.Command,
			s.In, s.Out, s.Err, sizes, (&api.QueryOptions{Namespace: c.namespace}).WithContext(connected))
		done <- result{exit, err}
	}()
	select {
	case r := <-done:
		if r.err != nil && ctx.Err() != nil {
			return 0, ctx.Err()
		}
		if r.err != nil {
			return 0, failure(refusal.ExitUnavailable, "run %s in the task: %v", s.Command[0], r.err)
		}
		return r.exit, nil
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-time.After(hangUpWait):
	}
	return 0, ctx.Err()
}

// passSizes passes a terminal's sizes on until wanted ends, and then the request to hang up.
func passSizes(wanted, connected context.Context, from <-chan api.TerminalSize, to chan<- api.TerminalSize) {
	for size := (api.TerminalSize{}); size.Height != hostapi.ExecHangUp; {
		select {
		case next, open := <-from:
			if !open {
				from = nil
				continue
			}
			size = next
		case <-wanted.Done():
			size.Height = hostapi.ExecHangUp
		case <-connected.Done():
			return
		}
		select {
		case to <- size:
		case <-connected.Done():
			return
		}
	}
}

// UsersOfSecret names the running jobs that need a secret.
func (c *Client) UsersOfSecret(ctx context.Context, name string) ([]string, error) {
	return c.UsersOfSecrets(ctx, []string{name})
}

// UsersOfSecrets names the running jobs that need any of these secrets.
func (c *Client) UsersOfSecrets(ctx context.Context, names []string) ([]string, error) {
	return c.users(ctx, func(_ string, s *Spec) bool {
		uses := []string{s.AuthSecret}
		for _, secret := range s.Secrets {
			uses = append(uses, secret)
		}
		for _, m := range s.Models {
			uses = append(uses, m.AuthSecret)
		}
		return slices.ContainsFunc(uses, func(name string) bool { return slices.Contains(names, name) })
	})
}

// UsersOfJob names the other running jobs that reach a job by a private name.
func (c *Client) UsersOfJob(ctx context.Context, name string) ([]string, error) {
	return c.users(ctx, func(job string, s *Spec) bool {
		return job != name && slices.ContainsFunc(s.Reach, func(to string) bool { return strings.HasSuffix(to, fmt.Sprintf(".%s.internal", name)) })
	})
}

// users names the running jobs with a task for which needs is true. It gets only the settings of the task's config.
func (c *Client) users(ctx context.Context, needs func(job string, s *Spec) bool) (names []string, _ error) {
	var stubs []*api.JobListStub
	if err := c.get(ctx, "/v1/jobs", &stubs); err != nil {
		return nil, err
	}
	for _, stub := range stubs {
		if stub.Stop || stub.ParentID != "" || stub.Status == "dead" && stub.Type == api.JobTypeBatch {
			continue
		}
		var job api.Job
		if _, err := c.Read(ctx, "/v1/job/"+(&url.URL{Path: stub.ID}).EscapedPath(), &job); err != nil {
			return nil, err
		}
		for _, group := range job.TaskGroups {
			for _, task := range group.Tasks {
				var s Spec
				config, _ := configOf(task) // what it can read of another job's config will do
				s.readConfig(config)
				if needs(stub.ID, &s) {
					names = append(names, stub.ID)
				}
			}
		}
	}
	return slices.Compact(names), nil
}
