package webapps

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/retry"
	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// StopRun stops a run's job. It does so even if the job is dead, since the run may be between two attempts (rule R4).
func (Apps) StopRun(ctx context.Context, t appcontrol.Target, run *joulev1.Run) error {
	client, err := connectTo(t)
	if err != nil {
		return err
	}
	var job api.Job
	_, err = client.Read(ctx, "/v1/job/"+url.PathEscape(run.Name), &job)
	if err != nil {
		return withCode(err)
	}
	if job.Meta[nomad.RunMeta] != run.Id {
		return failure(connect.CodeFailedPrecondition, "this run's job is gone, or another job has its name now")
	}
	return withCode(client.Stop(ctx, run.Name, false))
}

// RetryRun starts a run again with the same settings.
func (Apps) RetryRun(ctx context.Context, t appcontrol.Target, run *joulev1.Run) error {
	job, err := retry.Job(run)
	if err != nil {
		return failure(connect.CodeFailedPrecondition, "this run can't be retried, because %v: repeat its `joule run`", err)
	}
	if err := checkTemporaryKey(ctx, t, job.Meta[bucket.SecretMeta]); err != nil {
		return err
	}
	client, err := connectTo(t)
	if err != nil {
		return err
	}
	return withCode(retry.Submit(ctx, client, job))
}

// checkTemporaryKey refuses a job whose temporary key the servers have deleted. Only the user's machine has a new key.
func checkTemporaryKey(ctx context.Context, t appcontrol.Target, secret string) error {
	if !strings.HasPrefix(secret, bucket.TemporarySecretPrefix) {
		return nil
	}
	stored, err := t.Settlement.ListSecrets(ctx, &joulev1.ListSecretsRequest{Customer: t.Customer.GetName()})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(stored.Secrets, func(s *joulev1.Secret) bool { return s.Name == secret }) {
		return failure(connect.CodeFailedPrecondition, "the temporary key of this run's bucket is no longer stored: `joule retry` stores a new key")
	}
	return nil
}
